//! Converts the nodes, services, checks and coordinates of an archive.

use std::collections::BTreeMap;

use curia_fsm::catalog::{DIMENSIONS, cut_output};
use curia_state::{
    locality::{self, Locality},
    records::{Coord, Coordinate, Node, RecordRow},
    schema::{Checks, Coordinates, Nodes, Services},
};

use super::{Found, InvalidRow, found::digest};
use crate::{
    consul,
    convert::{check_of, fits, service_of},
    losses::Loss,
};

/// Stores a locality in the metadata.
fn locate(meta: &mut BTreeMap<String, String>, given: Option<consul::Locality>) {
    let consul::Locality { region, zone } = given.unwrap_or_default();
    locality::set(meta, Locality { region, zone });
}

impl Found {
    pub(super) fn register(&mut self, mut given: consul::Register) -> Result<(), InvalidRow> {
        if !given.peer_name.is_empty() {
            self.losses.add(Loss::FromPeer);
            return Ok(());
        }
        let (node, service, check) = (given.node.clone(), given.service.take(), given.check.take());
        if !self.is_skipped::<Nodes>(&[&node]) {
            self.node(given)?;
        }
        if let Some(service) = service {
            self.service(&node, service)?;
        }
        check.map_or(Ok(()), |check| self.check(&node, check))
    }

    fn node(&mut self, mut given: consul::Register) -> Result<(), InvalidRow> {
        locate(&mut given.node_meta, given.locality.take());
        let name = given.node.clone();
        let node = RecordRow::new(Node {
            id: given.id,
            node: given.node,
            address: given.address,
            datacenter: given.datacenter,
            tagged_addresses: given.tagged_addresses,
            meta: given.node_meta,
            create_index: given.create_index,
            modify_index: given.modify_index,
        });
        let node = node.ok().filter(|_| fits(&name));
        if !self.row_or_skip::<Nodes>("nodes", node)? {
            self.skipped.insert(digest::<Nodes>(&[&name]));
        }
        Ok(())
    }

    fn service(&mut self, node: &str, mut given: consul::Service) -> Result<(), InvalidRow> {
        self.uses_mesh |= !given.kind.is_empty() || given.connect["Native"] == true;
        if self.is_skipped::<Nodes>(&[node]) {
            self.losses.add(Loss::Dependent("services"));
            return Ok(());
        }
        locate(&mut given.meta, given.locality.take());
        self.losses.add_if(
            !given.ports.is_empty(),
            Loss::Field("names and non-default Ports of services"),
        );
        let id = given.id.clone();
        let service = service_of(node.to_owned(), given, &mut self.losses);
        let service = service.and_then(|service| RecordRow::new(service).ok());
        if !self.row_or_skip::<Services>("services", service)? {
            self.skipped.insert(digest::<Services>(&[node, &id]));
        }
        Ok(())
    }

    fn check(&mut self, node: &str, given: consul::Check) -> Result<(), InvalidRow> {
        let id = given.check_id.clone();
        if self.is_skipped::<Nodes>(&[node])
            || self.is_skipped::<Services>(&[node, &given.service_id])
        {
            self.losses.add(Loss::Dependent("checks"));
            self.skipped.insert(digest::<Checks>(&[node, &id]));
            return Ok(());
        }
        let check = check_of(node.to_owned(), given, &mut self.losses).and_then(|mut check| {
            RecordRow::new(check.clone()).ok().or_else(|| {
                check.output = cut_output(&check.output).into_owned();
                let row = RecordRow::new(check).ok();
                self.losses.add_if(row.is_some(), Loss::CheckOutput);
                row
            })
        });
        if !self.row_or_skip::<Checks>("checks", check)? {
            self.skipped.insert(digest::<Checks>(&[node, &id]));
        }
        Ok(())
    }

    pub(super) fn coordinate(&mut self, given: consul::Coordinate) -> Result<(), InvalidRow> {
        let place = &given.coord;
        let others = [place.error, place.adjustment, place.height];
        let is_number = |number: &f64| number.is_finite();
        // An invalid coordinate, or one with other dimensions, is skipped; its node reports a new one.
        if place.vec.len() != DIMENSIONS
            || !place.vec.iter().all(is_number)
            || !others.iter().all(is_number)
        {
            self.losses.add(Loss::InvalidCoordinate);
            return Ok(());
        }
        if self.is_skipped::<Nodes>(&[&given.node]) {
            self.losses.add(Loss::Dependent("coordinates"));
            return Ok(());
        }
        let coordinate = RecordRow::new(Coordinate {
            node: given.node,
            segment: given.segment,
            coord: Coord {
                vec: given.coord.vec,
                error: given.coord.error,
                adjustment: given.coord.adjustment,
                height: given.coord.height,
            },
        });
        self.row_or_skip::<Coordinates>("coordinates", coordinate.ok())
            .map(drop)
    }
}
