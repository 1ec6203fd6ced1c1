//! The cache of compiled regular expressions, which all programs share.
//!
//! A pattern of a few bytes can compile to a megabyte. If each program kept its own, one ConfigMap could therefore
//! exhaust the memory. The cache affects only speed: results and charged steps are the same with and without it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use regex::Regex;
use windlass_template::sprig::compile_regex;

/// The maximum number of cached regular expressions.
const CACHED_MAX: usize = 128;

static CACHE: Mutex<BTreeMap<String, Arc<Regex>>> = Mutex::new(BTreeMap::new());

/// Returns the compiled form of a Go regular expression, or Go's error message.
pub(crate) fn compile(pattern: &str) -> Result<Arc<Regex>, String> {
    let lock = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = lock().get(pattern) {
        return Ok(Arc::clone(known));
    }
    let compiled = Arc::new(compile_regex(pattern, false)?);
    let mut cache = lock();
    if cache.len() >= CACHED_MAX {
        cache.clear();
    }
    cache.insert(pattern.to_owned(), Arc::clone(&compiled));
    Ok(compiled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_reused_until_the_cache_is_full() {
        let first = compile("a+").unwrap();
        assert!(Arc::ptr_eq(&first, &compile("a+").unwrap()));
        for number in 0..CACHED_MAX {
            compile(&number.to_string()).unwrap();
        }
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
