//! Property tests of the scheduler and its pool.

use std::{
    pin::Pin,
    task::{Context, Poll, Waker},
};

use proptest::prelude::*;

use super::*;

const TENANTS: [&str; 4] = ["a", "b", "c", "d"];

fn tenant() -> impl Strategy<Value = &'static str> {
    proptest::sample::select(&TENANTS[..])
}

type Waiter<'a> = Pin<Box<dyn Future<Output = FairPermit> + 'a>>;

/// Polls the waiters, and moves those that have got a slot to `served`.
fn collect(waiters: &mut Vec<(&'static str, Waiter<'_>)>, served: &mut Vec<(&'static str, FairPermit)>) {
    waiters.retain_mut(|(tenant, waiter)| match waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(permit) => {
            served.push((*tenant, permit));
            false
        }
        Poll::Pending => true,
    });
}

proptest! {
    #[test]
    fn one_tenant_leaves_a_part_unless_it_is_alone(capacity in 2..200_usize, amounts in prop::collection::vec(1..50_usize, 0..80)) {
        let mut share = FairShare::new(capacity);
        for amount in amounts {
            share.try_take("a", amount, Contention::Shared);
        }
        prop_assert!(share.available("b", Contention::Shared) >= capacity.div_ceil(8));
        prop_assert_eq!(share.available("a", Contention::Alone), capacity - share.used_by("a"));
    }

    #[test]
    fn the_capacity_is_never_exceeded(capacity in 0..40_usize, steps in prop::collection::vec((tenant(), 0..9_usize, any::<bool>()), 0..80)) {
        let mut share = FairShare::new(capacity);
        for (tenant, amount, takes) in steps {
            if takes {
                share.try_take(tenant, amount, Contention::Shared);
            } else {
                share.release(tenant, amount);
            }
            prop_assert_eq!(TENANTS.iter().map(|it| share.used_by(it)).sum::<usize>() + share.free(), capacity);
            prop_assert_eq!(share.available("new", Contention::Shared) > 0, share.free() > 0);
        }
    }

    #[test]
    fn time_is_repaid_in_equal_parts(debts in prop::array::uniform4(0..500_usize), amount in 0..1_000_usize) {
        let mut share = FairShare::new(100);
        TENANTS.into_iter().zip(debts).for_each(|(tenant, debt)| share.take(tenant, debt));
        share.drain(amount);
        let repaid: Vec<usize> = TENANTS.into_iter().zip(debts).map(|(it, debt)| debt - share.used_by(it)).collect();
        prop_assert_eq!(repaid.iter().sum::<usize>(), amount.min(debts.iter().sum()));
        for (tenant, own) in TENANTS.into_iter().zip(&repaid) {
            prop_assert!(share.used_by(tenant) == 0 || repaid.iter().all(|other| *other <= own + 1));
            prop_assert!(share.used_by(tenant) <= 100 || !share.admits(tenant));
        }
        prop_assert!(share.admits("new"));
    }

    #[test]
    fn a_pool_is_never_idle_and_serves_the_smallest_user(slots in 1..4_usize, steps in prop::collection::vec((0..4_u8, tenant(), 0..9_usize), 0..80)) {
        let pool = FairPool::new(slots);
        let (mut waiters, mut served) = (Vec::<(_, Waiter<'_>)>::new(), Vec::<(&str, FairPermit)>::new());
        for (step, tenant, index) in steps {
            match step {
                0 | 1 => waiters.push((tenant, Box::pin(pool.acquire(tenant)))),
                2 if index < served.len() => drop(served.remove(index)),
                3 if index < waiters.len() => drop(waiters.remove(index)),
                _ => {}
            }
            let before: Vec<&str> = served.iter().map(|it| it.0).collect();
            let used = |tenant: &str| before.iter().filter(|it| **it == tenant).count();
            collect(&mut waiters, &mut served);
            for (winner, _) in &served[before.len()..] {
                prop_assert!(waiters.iter().all(|(other, _)| used(other) >= used(winner)));
            }
            prop_assert_eq!(pool.free() + served.len(), slots);
            prop_assert!(waiters.is_empty() || pool.free() == 0);
        }
    }
}

#[test]
fn a_long_queue_delays_another_tenant_by_one_turn() {
    let pool = FairPool::new(1);
    let mut waiters: Vec<(_, Waiter<'_>)> = Vec::new();
    for tenant in ["a", "a", "a", "a", "b"] {
        waiters.push((tenant, Box::pin(pool.acquire(tenant))));
    }
    let mut order = String::new();
    while !waiters.is_empty() {
        let mut served = Vec::new();
        collect(&mut waiters, &mut served);
        order.extend(served.into_iter().map(|it| it.0));
    }
    assert_eq!(order, "aabaa");
}

#[test]
fn a_limited_tenant_waits_although_a_slot_is_free() {
    let pool = FairPool::limited(3, 2);
    let (mut waiters, mut served) = (Vec::<(_, Waiter<'_>)>::new(), Vec::new());
    for tenant in ["a", "a", "a", "b"] {
        waiters.push((tenant, Box::pin(pool.acquire(tenant))));
    }
    collect(&mut waiters, &mut served);
    assert_eq!(served.iter().map(|it| it.0).collect::<String>(), "aab");
    served.remove(0);
    collect(&mut waiters, &mut served);
    assert!(waiters.is_empty());
}

#[test]
fn the_roles_of_a_project_are_one_tenant() {
    assert_eq!(["proj:shop:a", "proj:shop:b", "ann:x"].map(tenant_of), ["proj:shop", "proj:shop", "ann:x"]);
}
