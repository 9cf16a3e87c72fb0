//! Generated handlers: trees of Rust's combinators, with steps and waits as their leaves.

use fastrand::Rng;
use futures_util::{
    StreamExt,
    future::{BoxFuture, join_all, try_join_all},
    stream,
};

/// The value of a node, or the text of its error.
pub(super) type Outcome = Result<String, String>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Leaf {
    /// If it fails, it does so only the first time that its code runs.
    Step {
        fails: bool,
    },
    /// A step that runs until an event of the script.
    SlowStep {
        fails: bool,
    },
    /// A short await that is neither a step nor a wait.
    Plain,
    /// A short sleep.
    Nap,
    /// A sleep until an event of the script.
    Sleep,
    Signal,
    Child {
        fails: bool,
    },
    /// A step that never ends, inside a timeout of tokio.
    GivenUp,
    /// A step that ends before the timeout of tokio around it.
    InTime,
    /// `has_step`, and then that step.
    Asked,
    /// A wait for a signal that loses against a short wait for the same key, and then begins again.
    Reminded,
    /// A long wait for a signal that loses against a nap. A step follows, and then a short wait for
    /// the same key.
    Shortened,
    /// A long sleep that loses against a nap, and then a short sleep with the same name.
    Moved,
}

#[derive(Debug)]
pub(super) enum Node {
    Leaf(Leaf),
    Sequence(Vec<Node>),
    Join(Vec<Node>),
    TryJoin(Vec<Node>),
    Select(Box<[Node; 2]>),
    /// `buffer_unordered`, with a body for each result.
    Stream {
        width: usize,
        members: Vec<Node>,
        body: Box<Node>,
    },
    Loop(usize, Box<Node>),
    /// Runs the second node if the first one fails.
    Catch(Box<[Node; 2]>),
    /// A step around a node.
    Scope(Box<Node>),
}

/// What a handler runs on. Each path names one node in one round of its loops.
pub(super) trait Runtime: Sync {
    fn leaf(&self, path: String, leaf: Leaf) -> BoxFuture<'_, Outcome>;

    fn scope<'a>(&'a self, path: String, inner: BoxFuture<'a, Outcome>) -> BoxFuture<'a, Outcome>;

    /// Called when a branch has ended, and the other branches of its node are dropped or, in a
    /// stream, not polled for a while.
    fn goes_first(&self, _node: &str, _branch: usize, _is_stream: bool) {}

    /// Called when a branch of a `join_all` or a member of a stream has ended.
    fn branch_ends(&self, node: &str, branch: usize);

    /// Returns whether `select!` polls its second branch first in this run.
    fn is_reversed(&self) -> bool;
}

/// Returns the position and the value of the future that ends first.
pub(super) async fn race<T>(
    on: &dyn Runtime,
    left: impl Future<Output = T>,
    right: impl Future<Output = T>,
) -> (usize, T) {
    if on.is_reversed() {
        tokio::select! { biased; one = right => (1, one), one = left => (0, one) }
    } else {
        tokio::select! { biased; one = left => (0, one), one = right => (1, one) }
    }
}

impl Node {
    pub(super) fn generate(rng: &mut Rng) -> Self {
        Self::Sequence(Self::some(rng, 3, true))
    }

    fn some(rng: &mut Rng, depth: u32, may_be_slow: bool) -> Vec<Self> {
        Vec::from_iter((0..rng.usize(2..=3)).map(|_| Self::any(rng, depth, may_be_slow)))
    }

    fn any(rng: &mut Rng, depth: u32, may_be_slow: bool) -> Self {
        if depth == 0 || rng.u8(..10) < 3 {
            return Self::Leaf(Leaf::any(rng, may_be_slow));
        }

        let one = |rng: &mut Rng| Self::any(rng, depth - 1, may_be_slow);
        match rng.u8(..11) {
            0 | 1 => Self::Sequence(Self::some(rng, depth - 1, may_be_slow)),
            2 => Self::Join(Self::some(rng, depth - 1, may_be_slow)),
            3 => Self::TryJoin(Self::some(rng, depth - 1, may_be_slow)),
            4..=6 => Self::Select(Box::new([one(rng), one(rng)])),
            7 => {
                let body = Box::new(Self::any(rng, depth / 2, may_be_slow));
                Self::Stream {
                    width: rng.usize(1..=3),
                    // Nothing polls the members while the body takes its time. A slow step among
                    // them has its own test, and a timer would race with the start of its step.
                    members: Self::some(rng, depth - 1, may_be_slow && !body.has(Leaf::takes_long)),
                    body,
                }
            }
            8 => Self::Loop(2, Box::new(one(rng))),
            9 => Self::Catch(Box::new([one(rng), one(rng)])),
            _ => Self::Scope(Box::new(one(rng))),
        }
    }

    /// Returns whether this node can reach a leaf that matches `is_meant`.
    fn has(&self, is_meant: fn(Leaf) -> bool) -> bool {
        let any = |nodes: &[Self]| nodes.iter().any(|node| node.has(is_meant));
        match self {
            Self::Leaf(leaf) => is_meant(*leaf),
            Self::Sequence(nodes) | Self::Join(nodes) | Self::TryJoin(nodes) => any(nodes),
            Self::Catch(nodes) if !nodes[0].has(Leaf::fails) => nodes[0].has(is_meant),
            Self::Select(nodes) | Self::Catch(nodes) => any(&**nodes),
            Self::Stream { members, body, .. } => any(members) || body.has(is_meant),
            Self::Loop(_, node) | Self::Scope(node) => node.has(is_meant),
        }
    }

    /// Runs this node as branch `at` of `node`, and reports its end. A branch that waits for a
    /// tokio timer is not reported, since the history does not always keep the order of such
    /// timers.
    async fn run_branch(&self, on: &dyn Runtime, node: &str, at: usize) -> Outcome {
        let outcome = self.run(on, format!("{node}{at}/")).await;
        if !self.has(|leaf| matches!(leaf, Leaf::Plain | Leaf::GivenUp)) {
            on.branch_ends(node, at);
        }
        outcome
    }

    pub(super) fn run<'a>(&'a self, on: &'a dyn Runtime, path: String) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let path = &path;
            let run = |(at, node): (usize, &'a Self)| node.run(on, format!("{path}{at}/"));

            let values = match self {
                Self::Leaf(leaf) => return on.leaf(path.clone(), *leaf).await,
                Self::Scope(node) => return on.scope(format!("{path}*"), run((0, node))).await,
                Self::Sequence(nodes) => {
                    in_turn(Vec::from_iter(nodes.iter().enumerate().map(run))).await?
                }
                Self::Loop(rounds, node) => {
                    in_turn(Vec::from_iter((0..*rounds).map(|at| run((at, node))))).await?
                }
                Self::Join(nodes) => {
                    let branch = |(at, node): (usize, &'a Self)| node.run_branch(on, path, at);
                    let all = join_all(Vec::from_iter(nodes.iter().enumerate().map(branch))).await;
                    all.into_iter().collect::<Result<_, _>>()?
                }
                Self::TryJoin(nodes) => {
                    let branch = |(at, node)| {
                        let branch = run((at, node));
                        async move { branch.await.inspect_err(|_| on.goes_first(path, at, false)) }
                    };
                    try_join_all(Vec::from_iter(nodes.iter().enumerate().map(branch))).await?
                }
                Self::Select(nodes) => {
                    let left = run((0, &nodes[0]));
                    let right = run((1, &nodes[1]));
                    let (at, outcome) = race(on, left, right).await;
                    on.goes_first(path, at, false);
                    return outcome;
                }
                Self::Catch(nodes) => match run((0, &nodes[0])).await {
                    Err(error) => vec![error, run((1, &nodes[1])).await?],
                    value => return value,
                },
                Self::Stream {
                    width,
                    members,
                    body,
                } => {
                    let node = &format!("{path}m");
                    let member = |(at, member): (usize, &'a Self)| {
                        let member = member.run_branch(on, node, at);
                        async move { (at, member.await) }
                    };
                    let members = Vec::from_iter(members.iter().enumerate().map(member));
                    let mut results = stream::iter(members).buffer_unordered(*width);

                    let mut values = Vec::new();
                    while let Some((at, outcome)) = results.next().await {
                        let after = if body.has(Leaf::needs_event) {
                            on.goes_first(node, at, true);
                            run((values.len(), body)).await
                        } else {
                            run((at, body)).await
                        };

                        let [outcome, after] =
                            [outcome, after].map(|one| one.unwrap_or_else(|error| error));
                        values.push(format!("{outcome} {after}"));
                    }

                    values.sort();
                    values
                }
            };

            Ok(format!("[{}]", values.join(" ")))
        })
    }
}

async fn in_turn(nodes: Vec<BoxFuture<'_, Outcome>>) -> Result<Vec<String>, String> {
    let mut values = Vec::new();
    for node in nodes {
        values.push(node.await?);
    }
    Ok(values)
}

impl Leaf {
    fn any(rng: &mut Rng, may_be_slow: bool) -> Self {
        let fails = rng.u8(..5) == 0;
        match rng.u8(..20) {
            14 if may_be_slow => Self::GivenUp,
            15 if may_be_slow => Self::InTime,
            16 => Self::Asked,
            17 => Self::Reminded,
            18 => Self::Shortened,
            19 => Self::Moved,
            0..=2 => Self::Step { fails },
            3 if may_be_slow => Self::SlowStep { fails },
            4 => Self::Plain,
            5 => Self::Nap,
            6 => Self::Sleep,
            7..=9 => Self::Child { fails },
            _ => Self::Signal,
        }
    }

    pub(super) fn needs_event(self) -> bool {
        matches!(
            self,
            Self::SlowStep { .. } | Self::Sleep | Self::Child { .. }
        ) || self.is_signal()
    }

    fn fails(self) -> bool {
        matches!(
            self,
            Self::Step { fails: true }
                | Self::SlowStep { fails: true }
                | Self::Child { fails: true }
        )
    }

    fn takes_long(self) -> bool {
        self.needs_event() || self == Self::GivenUp
    }

    pub(super) fn is_signal(self) -> bool {
        matches!(self, Self::Signal | Self::Reminded)
    }

    /// Returns whether this leaf runs the code of a step.
    pub(super) fn has_step(self) -> bool {
        matches!(
            self,
            Self::Step { .. }
                | Self::SlowStep { .. }
                | Self::GivenUp
                | Self::InTime
                | Self::Asked
                | Self::Shortened
        )
    }

    /// Returns the outcome that this leaf has if it does not time out.
    pub(super) fn outcome(self, path: &str) -> Outcome {
        if self.fails() {
            Err(format!("failed:{path}"))
        } else {
            Ok(path.into())
        }
    }
}
