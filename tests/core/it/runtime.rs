//! `[runtime]`: the threads of a process, and their CPU affinity.

use std::{collections::BTreeMap, fs};

use tickwire_tests::{Process, eventually};

/// The CPU affinity of each thread, as the kernel prints it, by thread name.
fn threads(server: &Process) -> BTreeMap<String, Vec<String>> {
    let mut threads = BTreeMap::<_, Vec<_>>::new();
    for entry in fs::read_dir(format!("/proc/{}/task", server.id())).unwrap() {
        // The thread may have ended since the folder was listed.
        let Ok(status) = fs::read_to_string(entry.unwrap().path().join("status")) else { continue };
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned();
        threads.entry(field("Name:")).or_default().push(field("Cpus_allowed_list:"));
    }
    threads
}

/// Waits until all threads have run. Before that, a thread has the name of the main one.
async fn named_threads(server: &Process) -> BTreeMap<String, Vec<String>> {
    let named = async || Some(threads(server)).filter(|threads| threads["tickwire"].len() == 1);
    eventually("each thread has its name", named).await
}

fn starting_with<'a>(threads: &'a BTreeMap<String, Vec<String>>, prefix: &str) -> Vec<&'a String> {
    threads.iter().filter(|(name, _)| name.starts_with(prefix)).flat_map(|(_, places)| places).collect()
}

fn cores() -> usize {
    std::thread::available_parallelism().unwrap().get()
}

#[tokio::test]
async fn configured_thread_counts_are_used_and_reported() {
    let server = Process::start(&["runtime.workers=3", "runtime.compute_threads=2"]).await;
    let threads = named_threads(&server).await;
    assert_eq!(starting_with(&threads, "worker-").len(), 3, "{threads:?}");
    assert_eq!(starting_with(&threads, "bars-").len(), 2, "{threads:?}");
    for (kind, expected) in [("worker", 3), ("compute", 2), ("io", cores())] {
        assert_eq!(server.metric("tickwire_threads", &format!("kind=\"{kind}\"")).await, expected as f64, "{kind}");
    }
    let log = server.log();
    let line = log.lines().find(|line| line.contains("compute_threads")).unwrap_or_else(|| panic!("{log}"));
    let line = line.replace(['"', ':'], " ").replace('=', " ");
    let numbers: Vec<&str> = line.split([' ', ',', '}']).filter(|word| !word.is_empty()).collect();
    let value_of = |name: &str| numbers.iter().position(|word| *word == name).map(|at| numbers[at + 1]);
    assert_eq!((value_of("workers"), value_of("compute_threads")), (Some("3"), Some("2")), "{line}");
}

#[tokio::test]
async fn default_is_one_unpinned_worker_per_core() {
    let server = Process::start(&[]).await;
    let threads = named_threads(&server).await;
    let workers = starting_with(&threads, "worker-");
    assert_eq!(workers.len(), cores(), "{threads:?}");
    assert!(workers.iter().all(|place| *place == &threads["tickwire"][0]), "{threads:?}");
}

/// Only socket workers are pinned. Other threads must not have to wait for the core of a busy worker.
#[tokio::test]
async fn pinned_workers_take_the_allowed_cores_in_turn() {
    let count = cores() + 1;
    let server = Process::start(&["runtime.pin=true", &format!("runtime.workers={count}")]).await;
    let threads = eventually("each worker has pinned itself", async || {
        let threads = named_threads(&server).await;
        let are_pinned = starting_with(&threads, "worker-").iter().all(|place| place.parse::<usize>().is_ok());
        are_pinned.then_some(threads)
    })
    .await;
    let mut places: Vec<usize> =
        starting_with(&threads, "worker-").iter().map(|place| place.parse().expect("expected a single core")).collect();
    assert_eq!(places.len(), count, "{threads:?}");
    places.sort_unstable();
    places.dedup();
    let everywhere = &threads["tickwire"][0];
    let allowed = rustix::thread::sched_getaffinity(None).unwrap();
    assert_eq!(places.len(), (allowed.count() as usize).min(count), "{threads:?}");
    assert!(places.iter().all(|core| allowed.is_set(*core)), "{threads:?}");
    for prefix in ["bars-", "runtime"] {
        assert!(starting_with(&threads, prefix).iter().all(|place| *place == everywhere), "{threads:?}");
    }
    assert!(server.log().contains("more socket workers than cores"), "{}", server.log());
}
