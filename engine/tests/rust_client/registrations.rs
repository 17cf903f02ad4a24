//! Tests of registrations that replace each other.

use curia_client::{Error, Service};

use super::{connect_with, run, soon, through};
use crate::cluster::group::Group;

#[test]
fn the_guard_of_a_replaced_registration_removes_nothing() {
    let group = Group::formed(1, &[]);
    let path = "/v1/agent/service/web-80";
    let tag = || group[0].get_ok(path).json()["Tags"][0].take();
    let tagged = |tag: &str| {
        let mut service = Service::new("web", 80);
        service.tags.push(tag.into());
        service
    };
    run(async {
        let client = connect_with(through(&group[0])).await;
        let first = client.register(tagged("first")).await.unwrap();
        let second = client.register(tagged("second")).await.unwrap();
        assert!(matches!(soon(first.lapsed()).await, Error::Invalid(_)));
        first.deregister().await.unwrap();
        assert_eq!(tag(), "second");

        let (ended, third) = tokio::join!(second.deregister(), client.register(tagged("third")));
        ended.unwrap();
        assert_eq!(tag(), "third");

        // The next process starts before this one has ended.
        let successor = connect_with(through(&group[0])).await;
        let fourth = successor.register(tagged("fourth")).await.unwrap();
        third.unwrap().deregister().await.unwrap();
        assert_eq!(tag(), "fourth");

        let mut invalid = tagged("fifth");
        invalid.name.clear();
        assert!(successor.register(invalid).await.is_err());
        fourth.deregister().await.unwrap();
        assert_eq!(group[0].get_any(path).status, 404);
    });
}
