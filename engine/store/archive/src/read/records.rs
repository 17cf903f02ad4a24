//! Reads a row that is not a key, and passes it to the conversion of its kind.

use curia_definitions::prepared::Definition;
use curia_fsm::acl::initial;
use curia_state::{
    IndexRow,
    schema::{AclAuthMethods, AclBindingRules, Indexes},
};
use wire::Index;

use super::{ConvertError, Found, Held, InvalidRow, acl::BOOTSTRAPPED};
use crate::{ArchiveError, auth_methods, consul, enterprise, losses::Loss, rows::Rows};

impl Found {
    // Keeps the loop over the keys small.
    #[inline(never)]
    pub(super) fn read_record(
        &mut self,
        (kind, name): (u8, &'static str),
        rows: &mut Rows<'_>,
        may_hold: &mut dyn FnMut(Held) -> bool,
    ) -> Result<(), ConvertError> {
        let wrong = |why: InvalidRow| why.in_row(name);
        match kind {
            consul::REGISTER => self.register(rows.value(name)?).map_err(wrong)?,
            consul::SESSION => self.session(rows.value(name)?).map_err(wrong)?,
            consul::COORDINATES => {
                // One by one: an empty one takes a byte there, and a hundred here.
                for _ in 0..rows.length(name)? {
                    self.coordinate(rows.value(name)?).map_err(wrong)?;
                    self.check_length(may_hold)?;
                }
            }
            consul::PREPARED_QUERY => {
                let (query, bytes) = rows.value_and_bytes::<Definition>(name)?;
                let indexes = Rows::new(&bytes[..]).value(name)?;
                self.query(&query, &indexes).map_err(wrong)?;
            }
            consul::AUTOPILOT => self.autopilot(rows.value(name)?).map_err(wrong)?,
            consul::ACL_TOKEN => self.token(rows.value(name)?).map_err(wrong)?,
            consul::ACL_POLICY => self.policy(rows.value(name)?).map_err(wrong)?,
            consul::ACL_ROLE => self.role(rows.value(name)?).map_err(wrong)?,
            consul::ACL_AUTH_METHOD => {
                let method = rows.value::<auth_methods::Method>(name)?.into_record();
                if method.method_type != "jwt" {
                    self.losses.add(Loss::AuthMethodType);
                }
                self.auth_methods.push(method.clone());
                self.record::<AclAuthMethods, _>(method).map_err(wrong)?;
            }
            consul::ACL_BINDING_RULE => {
                let rule = rows.value::<auth_methods::Rule>(name)?.into_record();
                self.binding_rules.push(rule.clone());
                self.record::<AclBindingRules, _>(rule).map_err(wrong)?;
            }
            consul::CONFIG_ENTRY => self.entry(&rows.raw(name)?).map_err(wrong)?,
            consul::INDEX => {
                let index: consul::IndexEntry = rows.value(name)?;
                self.last_index = self.last_index.max(index.value);
                if index.key == BOOTSTRAPPED && index.value > 0 {
                    self.bootstrapped(index.value).map_err(wrong)?;
                } else if initial::is_record(index.key.as_bytes()) {
                    let record = IndexRow::new(index.key.as_bytes(), Index(index.value));
                    self.row::<Indexes>(&record).map_err(wrong)?;
                }
            }
            consul::ACL_BOOTSTRAP => {
                rows.skip(name)?;
                self.bootstrapped(1).map_err(wrong)?;
            }
            consul::TOMBSTONE => rows.skip(name)?,
            // These are derived from other rows, or track Consul's own chunked writes and format migrations.
            consul::CHUNKING_STATE | consul::SYSTEM_METADATA | consul::KIND_SERVICE_NAME => {
                rows.skip(name)?;
                self.is_from_consul = true;
            }
            consul::LEGACY_ACL => {
                return Err(ArchiveError(
                    "tokens from before Consul 1.4 cannot be restored: upgrade them in Consul first"
                        .to_owned(),
                )
                .into());
            }
            consul::ENTERPRISE.. => {
                enterprise::read_row(kind, rows)?;
                self.is_from_enterprise = true;
            }
            kind if consul::kind_name(kind).is_none() => {
                return Err(ArchiveError(format!("Unrecognized msg type {kind}")).into());
            }
            _ => {
                rows.skip(name)?;
                self.losses.add(Loss::Unsupported(name));
            }
        }
        Ok(())
    }
}
