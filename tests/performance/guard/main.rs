//! The performance guard: it counts the instructions and the writing system calls that the server needs for one delivery, join or quote.
//!
//! Times vary between machines and between runs, but instruction counts do not. An optimised binary runs unchanged under callgrind. Most scenarios run
//! twice: with little work, and with more. The difference in cost, divided by the difference in work, is the cost of one piece, without the costs of
//! startup, preparation and shutdown. The clients in this program run natively and are not counted. They do one step after the other, so that nothing
//! depends on timing. Scenarios that timers would disturb are measured in [`windows`].
//!
//! The output is TAP with one line per scenario. The guard fails if a cost is above its budget in `tests/performance/budget/instructions.toml`.

mod budget;
mod callgrind;
mod cluster;
mod cores;
mod day;
mod device;
mod market;
mod publisher;
mod scenarios;
mod server;
mod socket;
mod symbols;
mod windows;

use std::{
    env,
    path::PathBuf,
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use anyhow::{Context as _, Result, bail};

use self::{
    budget::{Budgets, Verdict},
    callgrind::Count,
    scenarios::Scenario,
};

const USAGE: &str = "usage: tickwire-guard [--write] [--repeat N] [--only NAME] TICKWIRE BUDGET
  --write     save the measured costs as the new budget
  --repeat N  measure N times and print the spread, without a comparison
  --only NAME run only scenarios whose name contains NAME";

struct Arguments {
    binary: PathBuf,
    budget: PathBuf,
    write: bool,
    repeat: usize,
    only: String,
}

impl Arguments {
    fn read(mut arguments: impl Iterator<Item = String>) -> Result<Self> {
        let (mut write, mut repeat, mut only, mut paths) = (false, 1, String::new(), Vec::new());
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--write" => write = true,
                "--repeat" => repeat = arguments.next().context(USAGE)?.parse().context(USAGE)?,
                "--only" => only = arguments.next().context(USAGE)?,
                flag if flag.starts_with('-') => bail!("unknown option {flag}\n{USAGE}"),
                path => paths.push(PathBuf::from(path)),
            }
        }
        let Ok([binary, budget]) = <[PathBuf; 2]>::try_from(paths) else { bail!(USAGE) };
        if !binary.is_file() {
            bail!("{} is missing; run: cargo build --profile guard --bin tickwire", binary.display());
        }
        Ok(Self { binary, budget, write, repeat: repeat.max(1), only })
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(code) => code,
        Err(error) => {
            println!("not ok 1 - the guard cannot measure");
            format!("{error:#}").lines().for_each(|line| println!("# {line}"));
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<ExitCode> {
    let arguments = Arguments::read(env::args().skip(1))?;
    let scenarios: Vec<_> = scenarios::ALL.iter().filter(|one| one.name.contains(&arguments.only)).collect();
    if scenarios.is_empty() {
        bail!("no scenario has a name that contains {:?}", arguments.only);
    }
    symbols::check(&arguments.binary)?;
    let mut rounds = Vec::with_capacity(arguments.repeat);
    for _ in 0..arguments.repeat {
        rounds.push(measure_all(&arguments, &scenarios)?);
    }
    if arguments.repeat > 1 {
        print_spread(&scenarios, &rounds);
        return Ok(ExitCode::SUCCESS);
    }
    let mut budgets = Budgets::load(&arguments.budget)?;
    let measured: Vec<_> = scenarios.iter().zip(&rounds[0]).map(|(scenario, cost)| (scenario.name, *cost)).collect();
    if arguments.write {
        for (name, cost) in &measured {
            println!("{name}: {}", budgets.set(name, *cost));
        }
        budgets.save(&arguments.budget, scenarios::ALL)?;
        return Ok(ExitCode::SUCCESS);
    }
    println!("1..{}", measured.len());
    let mut code = ExitCode::SUCCESS;
    for (index, (scenario, (name, cost))) in scenarios.iter().zip(&measured).enumerate() {
        let (verdict, line) = budgets.compare(name, *cost);
        let result = if verdict == Verdict::Above { "not ok" } else { "ok" };
        println!("{result} {} - {line}", index + 1);
        if verdict == Verdict::Above {
            println!(
                "# {name} is {}. Find the reason, or accept the new cost with: make guard REWRITE=1",
                scenario.what
            );
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Measures the scenarios that run alone, and then as many at a time as there are cores.
fn measure_all(arguments: &Arguments, scenarios: &[&Scenario]) -> Result<Vec<Count>> {
    let next = AtomicUsize::new(0);
    let measure = |scenario: &Scenario| scenario.cost(&arguments.binary).with_context(|| scenario.name);
    let alone = scenarios.iter().map(|scenario| scenario.runs_alone().then(|| measure(scenario)).transpose());
    let costs = Mutex::new(alone.collect::<Result<Vec<_>>>()?);
    let take = || -> Result<()> {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(scenario) = scenarios.get(index) else { return Ok(()) };
            if scenario.runs_alone() {
                continue;
            }
            let cost = measure(scenario)?;
            costs.lock().expect("no thread panics while it holds the lock")[index] = Some(cost);
        }
    };
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(take)).collect();
        threads.into_iter().try_for_each(|thread| match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    })?;
    let costs = costs.into_inner().expect("no thread panics while it holds the lock");
    Ok(costs.into_iter().map(|cost| cost.expect("each was measured")).collect())
}

fn print_spread(scenarios: &[&Scenario], rounds: &[Vec<Count>]) {
    for (index, scenario) in scenarios.iter().enumerate() {
        let counts = || rounds.iter().map(|round| round[index].instructions);
        let (low, high) = (counts().fold(f64::INFINITY, f64::min), counts().fold(0.0, f64::max));
        let all: Vec<_> = counts().map(|count| format!("{count:.0}")).collect();
        let writes: Vec<_> = rounds.iter().map(|round| format!("{:.3}", round[index].writes)).collect();
        let spread = 100.0 * (high - low) / low;
        println!(
            "{}: {} instructions, spread {spread:.2} %; {} writes",
            scenario.name,
            all.join(" "),
            writes.join(" ")
        );
    }
}
