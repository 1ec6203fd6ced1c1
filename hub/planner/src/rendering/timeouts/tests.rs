//! Tests of render timeouts and retries, in virtual time.

use tokio::time::advance;

use super::*;

const WHOLE_TIME: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

fn key(name: &str, inputs: u32) -> RenderKey {
    (NamespacedName::new("argocd", name), Digest::of(&inputs.to_le_bytes()))
}

/// Runs a render that never finishes, and returns its timeout and its postponement.
fn time_out(timeouts: &RenderTimeouts, key: &RenderKey) -> Result<(Duration, Postponement), Postponement> {
    let had = timeouts.of("shop", key)?;
    Ok((had, timeouts.interrupted("shop", key.clone(), (Interruption::Timeout, had), Millis(0))))
}

/// Simulates `count` Applications whose renders never finish. Returns the total worker time that they used.
fn waste(timeouts: &RenderTimeouts, count: u32) -> Duration {
    (0..count).filter_map(|index| time_out(timeouts, &key(&format!("slow-{index:03}"), 0)).ok()).map(|it| it.0).sum()
}

#[tokio::test(start_paused = true)]
async fn a_project_of_slow_renders_delays_others_for_about_a_minute() {
    let timeouts = RenderTimeouts::new(WHOLE_TIME);
    let first = waste(&timeouts, 300);
    assert!(first < Duration::from_secs(70), "{first:?}");
    assert_eq!(timeouts.of("other", &key("1", 0)), Ok(WHOLE_TIME));
    let Postponement { cause, until, is_transient } = timeouts.of("shop", &key("slow-299", 0)).unwrap_err();
    assert!(cause.contains("rendering argocd/slow-000, argocd/slow-001 took"), "{cause}");
    assert_eq!((until, is_transient), (Millis::from_secs(10), true));
    // Their retries also use only a small part of the workers' time.
    let mut later = Duration::ZERO;
    for _ in 0..600 {
        advance(SECOND).await;
        later += waste(&timeouts, 300);
    }
    assert!(later < Duration::from_secs(150), "{later:?}");
    advance(RESET_AFTER).await;
    assert_eq!(timeouts.of("shop", &key("slow-299", 0)), Ok(WHOLE_TIME));
}

#[tokio::test(start_paused = true)]
async fn a_large_chart_among_slow_ones_soon_gets_enough_time() {
    let (timeouts, large) = (RenderTimeouts::new(WHOLE_TIME), key("large", 0));
    waste(&timeouts, 8);
    for _ in 0..120 {
        match timeouts.of("shop", &large) {
            Err(_) => advance(SECOND).await,
            Ok(had) if had >= 2 * SECOND => return,
            Ok(_) => assert!(time_out(&timeouts, &large).unwrap().1.is_transient),
        }
    }
    panic!("the timeout stays too short");
}

#[tokio::test(start_paused = true)]
async fn one_slow_application_does_not_reduce_the_timeout_of_others() {
    let timeouts = RenderTimeouts::new(WHOLE_TIME);
    for commit in 0..20 {
        time_out(&timeouts, &key("slow", commit)).unwrap();
    }
    assert_eq!(timeouts.of("shop", &key("slow", 21)), Ok(SHORTEST));
    assert_eq!(timeouts.of("shop", &key("other", 21)), Ok(WHOLE_TIME));
}

#[tokio::test(start_paused = true)]
async fn a_render_that_never_finishes_is_retried_for_ever_but_rarely() {
    let (timeouts, slow) = (RenderTimeouts::new(WHOLE_TIME), key("slow", 0));
    let mut attempts = vec![(0, time_out(&timeouts, &slow).unwrap().1.is_transient)];
    for second in 1..=3_000 {
        advance(SECOND).await;
        if timeouts.take_due().contains(&slow.0) {
            let (had, postponement) = time_out(&timeouts, &slow).unwrap();
            assert_eq!(had, WHOLE_TIME);
            attempts.push((second, postponement.is_transient));
        }
    }
    let (seconds, is_transient): (Vec<_>, Vec<_>) = attempts.into_iter().unzip();
    assert_eq!(seconds, [0, 10, 60, 110, 190, 350, 670, 1_310, 1_950, 2_590]);
    assert_eq!(is_transient.iter().position(|it| !it), Some(2), "rollouts stop waiting for it");
}

#[tokio::test(start_paused = true)]
async fn a_refresh_allows_one_retry_and_a_success_ends_the_history() {
    let (timeouts, stalled) = (RenderTimeouts::new(WHOLE_TIME), key("stalled", 0));
    time_out(&timeouts, &stalled).unwrap();
    for _ in 0..3 {
        assert!(timeouts.of("shop", &stalled).is_err());
        timeouts.end_backoff(&stalled.0);
        time_out(&timeouts, &stalled).unwrap();
    }
    timeouts.ended("shop", &stalled);
    assert_eq!(timeouts.of("shop", &key("stalled", 1)), Ok(WHOLE_TIME));
}

#[tokio::test(start_paused = true)]
async fn a_killed_process_is_retried_and_forgotten_once_it_is_unwanted() {
    let (timeouts, killed) = (RenderTimeouts::new(WHOLE_TIME), key("killed", 0));
    let interruption = (Interruption::Other("killed".to_owned()), WHOLE_TIME);
    let postponement = timeouts.interrupted("shop", killed.clone(), interruption, Millis::from_secs(5));
    assert_eq!(
        postponement,
        Postponement { cause: "killed".to_owned(), until: Millis::from_secs(15), is_transient: true }
    );
    advance(SECOND).await;
    assert_eq!(timeouts.of("shop", &killed), Err(postponement), "an unchanged condition needs no log entry");
    advance(RETRY.first).await;
    assert_eq!([timeouts.take_due(), timeouts.take_due()], [vec![killed.0], vec![]]);
    advance(RESET_AFTER).await;
    assert!(timeouts.take_due().is_empty() && lock(&timeouts.projects).is_empty());
}
