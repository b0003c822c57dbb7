//! Collects the functions of a program.

use std::{fmt, marker::PhantomData, process::ExitCode, sync::Arc};

use serde::de::DeserializeOwned;
use tickwire_custom::{AppValue, CallEntry, ChannelEntry, CustomFuture, Program, TaskEntry};

use crate::{Call, Client, Error, Joined, Live, Node, Payload, commands};

/// Your program: a value of the type `T` for each node, and the functions that get it.
///
/// Keep all state in this value, and none in global variables. Then a test can run several nodes in one process. A node
/// refuses to start if two functions of one kind have the same name or pattern.
///
/// ```no_run
/// use std::{sync::Arc, time::Duration};
/// use tickwire::{App, Error, Node};
///
/// struct Desk {
///     node: Node,
/// }
///
/// async fn report(desk: Arc<Desk>) -> Result<(), Error> {
///     loop {
///         desk.node.event("nodes_counted", desk.node.nodes().len());
///         tokio::time::sleep(Duration::from_secs(60)).await;
///     }
/// }
///
/// fn main() -> std::process::ExitCode {
///     App::new(async |node| Ok(Desk { node })).singleton("report", report).main()
/// }
/// ```
#[must_use = "an app does nothing until `main` runs it"]
pub struct App<T> {
    pub(crate) program: Program,
    value: PhantomData<fn() -> T>,
}

impl<T: Send + Sync + 'static> App<T> {
    /// A program whose value `create` returns. It can open a database, for example. If it fails, the process ends with
    /// the exit code 1.
    ///
    /// The node serves nothing and has not joined its cluster until `create` has returned. So calls, broadcasts and
    /// states belong in a [task](Self::task). Here, functions that would wait for the cluster fail with `busy`, and the
    /// others see only this node.
    pub fn new<F>(create: impl FnOnce(Node) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        Self { program: Program::new(|node| erase(create(node))), value: PhantomData }
    }

    /// The same for a program with settings of its own. They are in the table `[app]`, and also come from
    /// `TICKWIRE_APP__KEY` and `--set app.key=…`. Unknown keys are errors. A [`Duration`](std::time::Duration) is
    /// written as `"250ms"`.
    ///
    /// ```no_run
    /// use tickwire::{App, Live};
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Settings {
    ///     order_max: u64,
    /// }
    ///
    /// struct Desk {
    ///     settings: Live<Settings>,
    /// }
    ///
    /// App::with_settings(async |_node, settings| Ok(Desk { settings })).main();
    /// ```
    pub fn with_settings<S, F>(create: impl FnOnce(Node, Live<S>) -> F + Send + 'static) -> Self
    where
        S: DeserializeOwned + Send + Sync + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        Self { program: Program::with_settings(|node, settings| erase(create(node, settings))), value: PhantomData }
    }

    /// Sets the version of your program, for the command `version` and for `tickwire observe nodes`. Pass
    /// `env!("CARGO_PKG_VERSION")`.
    pub fn version(mut self, version: &'static str) -> Self {
        self.program.version = Some(version);
        self
    }

    /// Adds a channel for one topic (`lobby`) or for all topics with a prefix (`orders:*`). The first pattern that
    /// matches applies.
    ///
    /// `join` gets the client and the parameters of its join. It returns the [channel](crate::AsyncChannel) for this
    /// client, or refuses it with an error. Until its first `.await` that has to wait, it runs on a thread that serves
    /// many sockets, and must not block.
    ///
    /// Clients need a token that allows the topic. A `[[channel]]` with the same pattern and `kind = "app"` can change
    /// that, and turn on presence. Only Phoenix clients can use these topics.
    pub fn channel<F>(
        mut self,
        pattern: &'static str,
        join: impl Fn(Arc<T>, Client, Payload) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Joined, Error>> + Send + 'static,
    {
        let join = move |value, client, params| Box::pin(join(typed(value), client, params)) as CustomFuture<_>;
        self.program.channels.push(ChannelEntry { pattern, join: Arc::new(join) });
        self
    }

    /// Adds a task that runs on each node, from the moment at which the node has joined its cluster.
    ///
    /// It has its own thread. After an error or a panic, it starts again, with pauses from 100 ms to a minute. `Ok(())`
    /// ends it. A task never stops its node. When the node has drained its sockets, the future is dropped at its next
    /// `.await`.
    pub fn task<F>(self, name: &'static str, run: impl Fn(Arc<T>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        self.add_task(name, false, run)
    }

    /// Adds a [task](Self::task) that runs on one node of the cluster.
    ///
    /// It starts on the oldest ready node, and stays there until this node drains or dies. Then it starts on another
    /// one, even if it had finished. During a network partition, each side runs it, so its effects outside the cluster
    /// can happen twice. With `cluster.require`, only a side with `cluster.expect` nodes runs it.
    pub fn singleton<F>(self, name: &'static str, run: impl Fn(Arc<T>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        self.add_task(name, true, run)
    }

    fn add_task<F>(
        mut self,
        name: &'static str,
        is_singleton: bool,
        run: impl Fn(Arc<T>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let run = move |value| Box::pin(run(typed(value))) as CustomFuture<_>;
        self.program.tasks.push(TaskEntry { name, is_singleton, run: Arc::new(run) });
        self
    }

    /// Adds the function that answers a [`Call`]. Other nodes run it with [`Node::call`] or [`Node::call_all`].
    ///
    /// ```no_run
    /// use std::sync::atomic::{AtomicU64, Ordering};
    /// use tickwire::{App, Call};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Count;
    ///
    /// impl Call for Count {
    ///     const NAME: &'static str = "count";
    ///     const OPERATORS: bool = true;
    ///     type Answer = u64;
    /// }
    ///
    /// App::new(async |_node| Ok(AtomicU64::new(0)))
    ///     .call(async |orders, Count| Ok(orders.load(Ordering::Relaxed)))
    ///     .main();
    /// ```
    pub fn call<C, F>(mut self, answer: impl Fn(Arc<T>, C) -> F + Send + Sync + 'static) -> Self
    where
        C: Call,
        F: Future<Output = Result<C::Answer, Error>> + Send + 'static,
    {
        self.program.calls.push(CallEntry::new::<C>(move |value, call| Box::pin(answer(typed(value), call))));
        self
    }

    /// Runs the command that the arguments of the process name: `serve`, `config`, `check`, `cluster`, `call`, `store`,
    /// `token` or `version`.
    ///
    /// It starts its own threads, so call it from a plain `main` without `#[tokio::main]`.
    pub fn main(self) -> ExitCode {
        commands::run(self.program)
    }
}

/// Lets `tickwire-testing` start the program.
impl<T> From<App<T>> for Program {
    fn from(app: App<T>) -> Self {
        app.program
    }
}

impl<T> fmt::Debug for App<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("App").field(&self.program).finish()
    }
}

fn erase<T: Send + Sync + 'static>(
    created: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> CustomFuture<AppValue> {
    Box::pin(async move { Ok(Arc::new(created.await?) as AppValue) })
}

/// The value of a node, with its type.
pub(crate) fn typed<T: Send + Sync + 'static>(value: AppValue) -> Arc<T> {
    value.downcast().expect("the value and the functions are of the same app")
}
