use tokio::{io::AsyncWriteExt, net::TcpListener, sync::mpsc};

/// Starts a server that sends the same response to every request, and returns the requests.
pub async fn answering(
    answer: &'static str,
    body: String,
) -> (String, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let Ok(Some(request)) = super::proxy::read_message(&mut stream).await else {
                continue;
            };
            let _ = sender.send(String::from_utf8_lossy(&request).into_owned());
            let length = body.len();
            let reply = format!(
                "HTTP/1.1 {answer}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            let _ = stream.write_all(reply.as_bytes()).await;
        }
    });
    (endpoint, requests)
}
