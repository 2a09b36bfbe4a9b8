//! The services that the HTTP workload calls. Each listens on loopback, and runs on one thread of this process.

use std::convert::Infallible;
use std::future::pending;
use std::net::Ipv4Addr;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::thread;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::oneshot;

use crate::http::Order;

/// The listen backlog. It holds the connections that a contender opens at once when it starts.
const BACKLOG: u32 = 4_096;

/// Returns the port of a service that accepts every request at once. It runs from the first call on.
pub(crate) fn port() -> u16 {
    static PORT: LazyLock<u16> = LazyLock::new(|| listen(|_| true, pending()));
    *PORT
}

/// A service that records the orders which it accepts. It outlives a contender, and stops on drop.
pub(crate) struct RecordingService {
    port: u16,
    orders: Arc<Mutex<Orders>>,
    _stop: oneshot::Sender<()>,
}

struct Orders {
    accepted: Vec<u64>,
    stuck_key: Option<String>,
}

impl RecordingService {
    /// Starts a service that never responds to the orders of `stuck_key`.
    pub(crate) fn start(stuck_key: Option<String>) -> Self {
        let orders = Arc::new(Mutex::new(Orders {
            accepted: Vec::new(),
            stuck_key,
        }));
        let (shared, (stop, stopped)) = (Arc::clone(&orders), oneshot::channel());
        let accept = move |body: &[u8]| {
            let mut orders = shared.lock().expect("the lock is not poisoned");
            let order = Order::decode(body)
                .filter(|order| orders.stuck_key.as_ref() != Some(&order.customer));
            orders.accepted.extend(order.as_ref().map(|order| order.id));
            order.is_some()
        };
        Self {
            port: listen(accept, async { drop(stopped.await) }),
            orders,
            _stop: stop,
        }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Returns the number of accepted requests.
    pub(crate) fn count(&self) -> usize {
        self.orders().accepted.len()
    }

    /// Returns the order id of each accepted request, oldest first.
    pub(crate) fn accepted(&self) -> Vec<u64> {
        self.orders().accepted.clone()
    }

    /// Accepts the stuck key's orders from now on. Its earlier requests still get no response.
    pub(crate) fn recover(&self) {
        self.orders().stuck_key = None;
    }

    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().expect("the lock is not poisoned")
    }
}

/// Serves until `stop`, and returns the port. A request whose body is not accepted gets no response.
fn listen(
    accept: impl Fn(&[u8]) -> bool + Clone + Send + 'static,
    stop: impl Future<Output = ()> + Send + 'static,
) -> u16 {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime");
    let listener = runtime.block_on(async {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        socket.listen(BACKLOG)
    });
    let listener = listener.expect("a free loopback port");
    let port = listener.local_addr().expect("the socket is bound").port();
    runtime.spawn(serve(listener, accept));
    thread::spawn(move || runtime.block_on(stop));
    port
}

async fn serve(listener: TcpListener, accept: impl Fn(&[u8]) -> bool + Clone + Send + 'static) {
    loop {
        let (stream, _) = listener.accept().await.expect("a connection");
        stream.set_nodelay(true).expect("a TCP socket");
        let accept = accept.clone();
        let service = service_fn(move |request| respond(request, accept.clone()));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(
    request: Request<Incoming>,
    accept: impl Fn(&[u8]) -> bool,
) -> Result<Response<Full<Bytes>>, Infallible> {
    // A body is cut short when its contender is killed.
    let body = request.into_body().collect().await.unwrap_or_default();
    if !accept(&body.to_bytes()) {
        pending::<()>().await;
    }
    Ok(Response::new(Full::from("ok")))
}
