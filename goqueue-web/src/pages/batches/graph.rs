//! Draws a workflow in layers. Each job is in the layer after the last of its dependencies.

use std::collections::{BTreeMap, HashMap};

use goqueue_core::workflow::{NodeState, NodeStatus};
use maud::{Markup, html};

use crate::pages::parts::{cell, mark};
use crate::report::undone::Why;

/// The most jobs that are drawn. Larger graphs would be illegible.
pub(super) const MAX_JOBS: usize = 100;
pub(super) const MAX_EDGES: usize = 400;
/// The room between two jobs of a layer, and for an edge that passes it, in pixels.
const GAP: usize = 14;
const HEIGHT: usize = 46;

/// The jobs, by their position in the workflow.
struct Layers {
    /// The dependencies of each job, and whether they have to succeed.
    needs: Vec<Vec<(usize, bool)>>,
    layer: Vec<usize>,
    /// For each job, the last layer that its outgoing edges pass through, or else the job's own
    /// layer.
    reach: Vec<usize>,
}

impl Layers {
    /// `needs` refers only to earlier jobs.
    fn new(needs: Vec<Vec<(usize, bool)>>) -> Self {
        let mut layer = Vec::new();
        let mut reach = Vec::<usize>::new();
        for needs in &needs {
            let own = needs
                .iter()
                .map(|(job, _)| layer[*job] + 1)
                .max()
                .unwrap_or(0);

            for (job, _) in needs {
                reach[*job] = reach[*job].max(own - 1);
            }

            layer.push(own);
            reach.push(own);
        }

        Self {
            needs,
            layer,
            reach,
        }
    }

    /// Returns the breadth of the drawing, and for each layer the centres of its jobs and of the
    /// edges that pass it. Both are sorted by where they come from, which avoids most crossings.
    fn place(&self, job_breadth: usize) -> (usize, Vec<BTreeMap<usize, usize>>) {
        let layers = 0..=self.layer.iter().copied().max().unwrap_or(0);
        let jobs = |at| {
            (0..self.layer.len())
                .filter(move |job| (self.layer[*job]..=self.reach[*job]).contains(&at))
        };

        let room = |job: usize, at| {
            GAP + if self.layer[job] == at {
                job_breadth
            } else {
                0
            }
        };
        let used = |at| jobs(at).map(|job| room(job, at)).sum::<usize>();
        let breadth = layers.clone().map(used).max().unwrap_or(0);

        let mut centres: Vec<BTreeMap<usize, usize>> = Vec::new();
        for at in layers {
            let mut sorted = Vec::from_iter(jobs(at));
            if let Some(before) = centres.last() {
                let mean = |needs: &[(usize, bool)]| {
                    needs.iter().map(|(job, _)| before[job]).sum::<usize>() / needs.len()
                };
                sorted.sort_by_key(|job| {
                    before
                        .get(job)
                        .copied()
                        .unwrap_or_else(|| mean(&self.needs[*job]))
                });
            }

            let mut end = (breadth - used(at)) / 2;
            let centre = |job| {
                end += room(job, at);
                (job, end - room(job, at) / 2)
            };
            centres.push(sorted.into_iter().map(centre).collect());
        }

        (breadth, centres)
    }
}

/// Draws from left to right, and for narrow screens from top to bottom. Returns `None` if the
/// workflow is too large.
pub(super) fn draw(
    jobs: &[NodeStatus],
    whys: &[Why],
    link: &dyn Fn(&NodeStatus) -> Option<String>,
) -> Option<Markup> {
    let edges: usize = jobs
        .iter()
        .map(|job| job.after.len() + job.after_end.len())
        .sum();
    if jobs.len() > MAX_JOBS || edges > MAX_EDGES {
        return None;
    }

    let mut earlier = HashMap::new();
    let mut needs = Vec::new();
    for (at, job) in jobs.iter().enumerate() {
        let all = job.after.iter().chain(&job.after_end);
        needs.push(Vec::from_iter(all.filter_map(|name| {
            Some((*earlier.get(name)?, job.after.contains(name)))
        })));
        earlier.insert(&job.name, at);
    }

    let layers = Layers::new(needs);
    Some(html! {
        div.scroll.wide { (drawing(jobs, whys, &layers, link, true)) }
        div.scroll.narrow { (drawing(jobs, whys, &layers, link, false)) }
        @if jobs.iter().any(|job| !job.after_end.is_empty()) {
            p.faint { "A job after a dashed line runs even if the earlier one fails." }
        }
    })
}

fn drawing(
    jobs: &[NodeStatus],
    whys: &[Why],
    layers: &Layers,
    link: &dyn Fn(&NodeStatus) -> Option<String>,
    is_wide: bool,
) -> Markup {
    let (width, between) = if is_wide { (160, 56) } else { (100, 36) };
    // Converts between x and y, and positions along and across the direction of the edges.
    let turn = |a: usize, b: usize| if is_wide { (a, b) } else { (b, a) };
    let point = |along, across| {
        let (x, y) = turn(along, across);
        format!("{x} {y}")
    };

    let (length, job_breadth) = turn(width, HEIGHT);
    let (breadth, centres) = layers.place(job_breadth);
    let start = |layer: usize| 1 + layer * (length + between);

    let edge = |from: usize, to: usize| {
        let first = layers.layer[from];
        let last = layers.layer[to];

        let mut path = String::new();
        for at in first..last {
            let end = start(at) + length;
            let next = if at + 1 == last { to } else { from };
            let here = centres[at][&from];
            let there = centres[at + 1][&next];
            let [one, two] = [here, there].map(|across| point(end + between / 2, across));

            path.push(if at == first { 'M' } else { 'L' });
            path += &format!(
                "{}C{one} {two} {}",
                point(end, here),
                point(end + between - 6, there)
            );
        }

        path
    };

    let size = turn(start(centres.len()) - between + 1, breadth);
    html! {
        svg.graph width=(size.0) height=(size.1) role="group" aria-label="The jobs and their dependencies" {
            @for (to, needs) in layers.needs.iter().enumerate() { @for &(from, needs_success) in needs {
                path.edge.any[!needs_success].passed[jobs[from].state == NodeState::Succeeded] d=(edge(from, to)) {}
            } }
            @for (at, job) in jobs.iter().enumerate() {
                @let (along, across) = (start(layers.layer[at]), centres[layers.layer[at]][&at]);
                @let (x, y) = turn(along, across - job_breadth / 2);
                @let state = whys[at].state_or(&job.state);
                @if layers.layer[at] > 0 {
                    path.arrow d={ "M" (point(along, across)) "L" (point(along - 7, across - 4)) " " (point(along - 7, across + 4)) } {}
                }
                // The node is HTML, because only the browser knows where a name has to be cut.
                foreignObject x=(x) y=(y) width=(width) height=(HEIGHT) {
                    a.node.(state) href=[link(job)] title=(cell(&job.name)) {
                        b { (cell(&job.name)) } span { (mark(&state)) " " (state) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layers(needs: &[&[usize]]) -> Layers {
        let all = needs
            .iter()
            .map(|needs| needs.iter().map(|job| (*job, true)).collect());
        Layers::new(all.collect())
    }

    #[test]
    fn an_edge_passes_beside_the_jobs_of_a_layer() {
        let (_, centres) = layers(&[&[], &[0], &[0, 1]]).place(HEIGHT);
        assert_eq!(centres.len(), 3);
        assert!(centres[1][&0].abs_diff(centres[1][&1]) > HEIGHT / 2);
    }

    #[test]
    fn parallel_chains_do_not_cross() {
        let (_, centres) = layers(&[&[], &[], &[1], &[0]]).place(HEIGHT);
        assert_eq!(
            [centres[0][&0], centres[0][&1]],
            [centres[1][&3], centres[1][&2]]
        );
    }
}
