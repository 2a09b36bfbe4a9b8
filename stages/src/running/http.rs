//! Routes HTTP requests to the stages of an application.

use std::time::Duration;

use keyway::__private::{AdminHooks, AdminRequest, answer_admin};
use keyway::http::Request;
use keyway::{AdminApi, Answer, Engine};

use super::Running;

/// Makes `POST /STAGE/stop` stop all stages, as a signal does.
struct AllStages<'r>(&'r Running);

impl AdminHooks for AllStages<'_> {
    fn shut_down(&self, within: Duration) {
        self.0.stop(within);
    }
}

impl Running {
    /// Responds to an HTTP request for the whole application, like [`Engine::answer`]. `/metrics` has the series of all
    /// stages, and `/live` and `/ready` fail if those of any stage do. A stage's own paths and page are below `/STAGE/`.
    #[doc(alias("respond", "http", "metrics"))]
    pub fn answer(&self, method: &str, path_and_query: &str) -> Answer {
        self.route(method, path_and_query, |engine, target| {
            engine.answer(method, target)
        })
    }

    /// Responds like [`answer`](Self::answer), and with the endpoints of [`Engine::answer_admin`] below `/STAGE/`.
    /// `POST /STAGE/stop` stops all stages.
    pub fn answer_admin(&self, admin: &AdminApi, request: &Request<impl AsRef<[u8]>>) -> Answer {
        let request = AdminRequest::of(request);
        let (method, path_and_query) = (request.method, request.target);
        self.route(method, path_and_query, |engine, target| {
            let request = AdminRequest { target, ..request };
            answer_admin(engine, admin, &request, &AllStages(self))
        })
    }

    fn route(
        &self,
        method: &str,
        path_and_query: &str,
        answer: impl FnOnce(&Engine, &str) -> Answer,
    ) -> Answer {
        let target = path_and_query.trim_start_matches('/');
        let (first, rest) = target.split_at(target.find(['/', '?']).unwrap_or(target.len()));
        let is_own_path = matches!(first, "metrics" | "live" | "ready") && !rest.starts_with('/');
        if let Some(engine) = self.engine(first).filter(|_| !is_own_path) {
            return answer(engine, rest);
        }
        match first {
            _ if !["GET", "HEAD"].contains(&&*method.to_ascii_uppercase()) => Answer::text(
                405,
                "only GET and HEAD are allowed: admin endpoints are below /STAGE/",
            ),
            "metrics" => Engine::combined_metrics(self.engines().map(|(_, engine)| engine)),
            "live" | "ready" => {
                let answers = self
                    .engines()
                    .map(|(name, engine)| (name, engine.answer(method, target)));
                let failed: String = answers
                    .filter(|(_, answer)| answer.status != 200)
                    .map(|(name, answer)| format!("{name}: {}", answer.body))
                    .collect();
                if failed.is_empty() {
                    Answer::text(200, first)
                } else {
                    Answer::text(503, failed)
                }
            }
            _ => {
                let pages: String = self
                    .engines()
                    .map(|(name, _)| format!(", /{name}/"))
                    .collect();
                Answer::text(
                    404,
                    format!("no such path: there are /metrics, /live, /ready{pages}"),
                )
            }
        }
    }
}
