//! A small client for tests that reads the server-sent events (SSE) of live queries.
//!
//! An event has new answers, or a *problem*: the JSON of an error. A *comment* is a line that starts with `:`. An idle
//! stream sends comments with the log index up to which its answers are current.

use anyhow::{Context, Result};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use crate::DEADLINE;

/// An event or a comment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Event {
    /// Empty for answers, `problem` for a failed query, `end` for the last event of a stream, or `comment`.
    pub kind: String,
    /// The log index: the id of an event, or the number in a comment. 0 if there is none.
    pub index: u64,
    /// The JSON of an event, or null.
    pub data: Value,
}

impl Event {
    /// Reads the lines of an event.
    ///
    /// # Errors
    /// Returns an error if a field is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
        let kind = if text.starts_with(':') { Some("comment") } else { field("event: ") };
        Ok(Self {
            kind: kind.unwrap_or_default().to_owned(),
            index: field("id: ").or_else(|| field(": index ")).unwrap_or("0").parse()?,
            data: serde_json::from_str(field("data: ").unwrap_or("null"))?,
        })
    }
}

/// The response to a request for live queries.
#[derive(Debug)]
pub struct Events<S> {
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    reader: BufReader<S>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Events<S> {
    /// Sends a request, and reads the head of its response. Each header is a line with `\r\n`.
    ///
    /// # Errors
    /// Returns an error if there is no response.
    pub async fn open(stream: S, path: &str, headers: &str, body: &str) -> Result<Self> {
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n{headers}\
             Content-Length: {length}\r\n\r\n{body}"
        );
        Self::send(stream, &request).await
    }

    /// Like [`Self::open`], with the request of a browser's `EventSource`.
    ///
    /// # Errors
    /// Returns an error if there is no response.
    pub async fn open_as_event_source(stream: S, path: &str) -> Result<Self> {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\
             Accept: text/event-stream\r\n\r\n"
        );
        Self::send(stream, &request).await
    }

    async fn send(mut stream: S, request: &str) -> Result<Self> {
        stream.write_all(request.as_bytes()).await?;
        let mut events = Self { status: 0, head: String::new(), reader: BufReader::new(stream) };
        events.head = events.lines().await?.context("no response")?;
        events.status = events.head.split(' ').nth(1).context("no status")?.parse()?;
        Ok(events)
    }

    /// Reads the problem of a refused request.
    ///
    /// # Errors
    /// Returns an error if the body is not JSON.
    pub async fn problem(mut self) -> Result<Value> {
        let mut body = Vec::new();
        tokio::time::timeout(DEADLINE, self.reader.read_to_end(&mut body)).await??;
        Ok(serde_json::from_slice(&body)?)
    }

    /// Reads the text up to the end of the stream.
    ///
    /// # Errors
    /// Returns an error if the stream does not end before the deadline.
    pub async fn rest(mut self) -> Result<String> {
        let mut text = String::new();
        tokio::time::timeout(DEADLINE, self.reader.read_to_string(&mut text)).await??;
        Ok(text)
    }

    /// Returns the next event, without comments.
    ///
    /// # Errors
    /// Returns an error if the stream ends, or has no event before the deadline.
    pub async fn next(&mut self) -> Result<Event> {
        let next = async {
            loop {
                let event = self.next_or_comment().await?.context("the stream has ended")?;
                if event.kind != "comment" {
                    return Ok(event);
                }
            }
        };
        tokio::time::timeout(DEADLINE, next).await.context("no event")?
    }

    /// Returns the next event or comment, or `None` at the end of the stream.
    ///
    /// # Errors
    /// Returns an error if the stream is silent until the deadline.
    pub async fn next_or_comment(&mut self) -> Result<Option<Event>> {
        self.lines().await?.map(|text| Event::parse(&text)).transpose()
    }

    /// Returns the lines up to the next empty one, or `None` at the end of the stream.
    ///
    /// # Errors
    /// Returns an error if the stream is silent until the deadline.
    pub async fn lines(&mut self) -> Result<Option<String>> {
        let mut text = String::new();
        while !text.ends_with("\n\n") && !text.ends_with("\r\n\r\n") {
            if tokio::time::timeout(DEADLINE, self.reader.read_line(&mut text)).await?? == 0 {
                return Ok(None);
            }
        }
        Ok(Some(text))
    }
}
