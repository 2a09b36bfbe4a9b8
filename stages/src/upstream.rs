//! Finds the stages that a merge has to wait for.

use crate::application::Application;
use crate::stage::Stage;

impl Application {
    /// Returns the stages whose emissions reach `source` of the stage `merge`, each after those that it reads. It includes
    /// stages that run in other processes, but none that `merge` feeds: the two would wait for each other.
    pub(crate) fn upstream_of<'a>(&'a self, merge: &'a Stage, source: &str) -> Vec<&'a Stage> {
        let mut found = Vec::new();
        self.add_writers(source, &mut vec![&merge.name], &mut found);
        found.retain(|stage| !self.feeds(merge, stage));
        found
    }

    /// Returns true if emissions of `from` reach `to`.
    fn feeds(&self, from: &Stage, to: &Stage) -> bool {
        let (mut visited, mut found) = (Vec::new(), Vec::new());
        for (source, _) in &to.sources {
            self.add_writers(source, &mut visited, &mut found);
        }
        visited.contains(&&from.name)
    }

    /// Adds the direct and indirect writers of a topic to `found`, depth first.
    fn add_writers<'a>(
        &'a self,
        topic: &str,
        visited: &mut Vec<&'a String>,
        found: &mut Vec<&'a Stage>,
    ) {
        let topic = self.topic(topic);
        for stage in &self.stages {
            if !visited.contains(&&stage.name)
                && stage
                    .written_topics()
                    .any(|written| self.topic(written) == topic)
            {
                visited.push(&stage.name);
                for (source, _) in &stage.sources {
                    self.add_writers(source, visited, found);
                }
                found.push(stage);
            }
        }
    }
}
