//! Boxed methods behave like plain `async fn`s.

use std::fmt::Display;
use std::num::ParseIntError;
use std::sync::Arc;

use quorate_async_trait::async_trait;

type Filter<'a> = &'a (dyn Fn(&str) -> bool + Sync);

#[async_trait]
trait Words: Send + Sync {
    async fn add(&mut self, pair: (&str, usize), filter: Filter<'_>, seen: &mut Vec<&str>);

    async fn without(&self, prefix: &str) -> &str;

    async fn ignore(self: Box<Self>, guard: Arc<()>);

    async fn number(&self) -> Result<Box<dyn Display + Send>, ParseIntError> {
        let digits = self.without(&0.to_string()).await;
        if digits.is_empty() {
            return Ok(Box::new("none"));
        }
        Ok(Box::new(digits.parse::<u8>()?))
    }
}

struct Text {
    text: String,
    _guard: Arc<()>,
}

#[async_trait]
impl Words for Text {
    async fn add(&mut self, (word, mut times): (&str, usize), filter: Filter<'_>, seen: &mut Vec<&str>) {
        times *= usize::from(filter(word));
        self.text += &word.repeat(times);
        seen.push("added");
    }

    async fn without(&self, prefix: &str) -> &str {
        self.text.trim_start_matches(prefix)
    }

    async fn ignore(self: Box<Self>, _: Arc<()>) {}
}

fn words(guard: &Arc<()>) -> Box<dyn Words> {
    Box::new(Text { text: String::new(), _guard: guard.clone() })
}

#[tokio::test]
async fn a_method_runs_when_it_is_awaited_and_may_borrow_its_arguments() {
    let (mut words, mut seen) = (words(&Arc::new(())), Vec::new());
    drop(words.add(("9", 1), &|_| true, &mut seen));
    assert_eq!(words.number().await.map(|number| number.to_string()), Ok("none".to_owned()));
    words.add((&1.to_string(), 2), &|word| word == "1", &mut seen).await;
    assert_eq!(words.number().await.map(|number| number.to_string()), Ok("11".to_owned()));
    words.add(("x", 1), &|_| true, &mut seen).await;
    assert!(words.number().await.is_err());
    assert_eq!(seen, ["added", "added"]);
}

#[tokio::test]
async fn the_future_owns_the_arguments_that_it_does_not_use() {
    let guard = Arc::new(());
    let call = words(&guard).ignore(guard.clone());
    assert_eq!(Arc::strong_count(&guard), 3);
    tokio::spawn(call).await.expect("the task ends");
    assert_eq!(Arc::strong_count(&guard), 1);
}
