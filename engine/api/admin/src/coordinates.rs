//! `/v1/coordinate/…`: network coordinates, which model the round-trip times between nodes.

use curia_fsm::{catalog::CoordinatesRequest, records::RecordOp};
use curia_http::support::{Call, Content, HttpError, Outcome, ReadOptions, Reply, decode, named};
use curia_query::{CoordinatesQuery, RecordQuery};
use curia_state::records::{Coord, Coordinate};
use http::StatusCode;
use serde::Deserialize;

pub(crate) async fn datacenters(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    // Servers measure round trips, and compute no coordinates.
    let row = |name| serde_json::json!({"Datacenter": name, "AreaID": "wan", "Coordinates": []});
    let rows = call.context.datacenters().into_iter().map(row);
    let document = serde_json::Value::from_iter(rows).to_string().into();
    Ok(Reply::json(Content::Whole(call.styled(document))))
}

pub(crate) async fn nodes(call: &mut Call<'_>) -> Outcome {
    let segment = call.params.get("segment").map(str::to_owned);
    let question = CoordinatesQuery::Nodes { segment };
    call.read(RecordQuery::Coordinates(question)).await
}

pub(crate) async fn node(call: &mut Call<'_>) -> Outcome {
    let node = named(call.argument(), "Missing node name")?;
    let segment = call.params.get("segment").map(str::to_owned);
    let question = CoordinatesQuery::Node { node, segment };
    let asked = ReadOptions::parse(&call.params)?;
    let (meta, document) = call.ask(asked, RecordQuery::Coordinates(question)).await?;
    Ok(match &document[..] {
        b"[]" => Reply::new(StatusCode::NOT_FOUND, Content::Empty).meta(meta),
        _ => Reply::json(Content::Whole(call.styled(document))).meta(meta),
    })
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct UpdateBody {
    node: String,
    segment: String,
    coord: CoordBody,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CoordBody {
    vec: Vec<f64>,
    error: f64,
    adjustment: f64,
    height: f64,
}

pub(crate) async fn update(call: &mut Call<'_>) -> Outcome {
    let request = wanted(&call.body().await?)?;
    call.write(&RecordOp::Coordinates(request), "").await?;
    Ok(Reply::new(StatusCode::OK, Content::Empty))
}

/// Reads the body of an update.
pub(crate) fn wanted(body: &[u8]) -> Result<CoordinatesRequest, HttpError> {
    let given: UpdateBody = decode(body)?;
    if given.node.is_empty() {
        return Err(HttpError::bad("Must provide node"));
    }
    let coord = given.coord;
    let update = Coordinate {
        node: given.node,
        segment: given.segment,
        coord: Coord {
            vec: coord.vec,
            error: coord.error,
            adjustment: coord.adjustment,
            height: coord.height,
        },
    };
    let updates = vec![update];
    Ok(CoordinatesRequest { updates })
}
