//! The settings and ACLs of a node, and the decision that follows from them.

use std::net::IpAddr;
use std::sync::Arc;

use base::{Principal, SortedMap, Uuid};
use metadata::{Acl, Change, SharedMap};

use crate::caller::NODE_TYPE;
use crate::index::Index;
use crate::permission::{Operation, Resource};

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Decides who may do what. A clone is a cheap snapshot. The default allows everything, like a node
/// without `authorizer.class.name`.
#[derive(Clone, Debug, Default)]
pub struct Authorizer(Option<Arc<State>>);

#[derive(Clone, Debug, Default)]
struct State {
    super_users: Vec<Principal>,
    allows_without_acls: bool,
    /// Counts updates. Zero until the ACLs are loaded.
    version: u64,
    /// What `index` was built from.
    acls: SharedMap<Uuid, Arc<Acl>>,
    index: Index,
}

/// The result of a check, by its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    SuperUser,
    AllowAcl,
    DefaultAllow,
    DenyAcl,
    DefaultDeny,
    AclsNotLoaded,
}

impl Decision {
    pub(crate) fn is_allowed(self) -> bool {
        matches!(self, Self::SuperUser | Self::AllowAcl | Self::DefaultAllow)
    }
}

impl Authorizer {
    /// The authorizer of a node with these properties. It allows only super users until the first
    /// [`Authorizer::update`].
    ///
    /// # Errors
    /// A message that names the setting which cannot be honoured.
    pub fn new(properties: &SortedMap<String, String>) -> Result<Self, String> {
        let get = |key: &str| properties.get(key).map_or("", |value| value.trim());
        match get("authorizer.class.name") {
            "" => return Ok(Self(None)),
            STANDARD_AUTHORIZER => {}
            other => {
                return Err(format!(
                    "authorizer.class.name: cannot load the Java class {other}. The only \
                     supported authorizer is {STANDARD_AUTHORIZER}"
                ));
            }
        }
        let mut super_users = Vec::new();
        for user in get("super.users").split(';').map(str::trim).filter(|it| !it.is_empty()) {
            let error = || format!("super.users: {user:?} does not have the form User:name");
            super_users.push(Principal::parse(user).ok_or_else(error)?);
        }
        let allows_without_acls =
            get("allow.everyone.if.no.acl.found").eq_ignore_ascii_case("true");
        Ok(Self(Some(Arc::new(State { super_users, allows_without_acls, ..State::default() }))))
    }

    /// Adopts the ACLs of an image that has caught up with the metadata log.
    pub fn update(&mut self, acls: &SharedMap<Uuid, Arc<Acl>>) {
        let Some(shared) = &mut self.0 else { return };
        let previous = shared.acls.clone();
        let changes = acls.changes_since(&previous);
        if changes.is_empty() && shared.version > 0 {
            return;
        }
        let state = Arc::make_mut(shared);
        let (mut removed, mut added): (Vec<&Acl>, Vec<&Acl>) = Default::default();
        for change in changes {
            match change {
                Change::Added(_, new) => added.push(new),
                Change::Removed(_, old) => removed.push(old),
                Change::Changed { old, new, .. } => {
                    removed.push(old);
                    added.push(new);
                }
            }
        }
        state.index.update(&removed, &added);
        state.acls = acls.clone();
        state.version += 1;
    }

    /// Whether `authorizer.class.name` is set.
    #[inline]
    pub fn is_enforced(&self) -> bool {
        self.0.is_some()
    }

    /// Whether it has all it needs to decide for every principal.
    pub fn is_loaded(&self) -> bool {
        self.0.as_ref().is_none_or(|state| state.version > 0)
    }

    /// Whether `principal` has every permission regardless of ACLs.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.0.as_ref().is_some_and(|state| state.is_super_user(principal))
    }

    /// Changes whenever the ACLs do.
    #[inline]
    pub fn version(&self) -> u64 {
        self.0.as_ref().map_or(0, |state| state.version)
    }

    pub(crate) fn decide(
        &self,
        principal: &Principal,
        address: IpAddr,
        operation: Operation,
        resource: Resource,
        name: &str,
    ) -> Decision {
        let Some(state) = &self.0 else { return Decision::DefaultAllow };
        if state.is_super_user(principal) {
            return Decision::SuperUser;
        }
        let found = state.index.lookup(principal, address, resource, name);
        if state.version == 0 {
            Decision::AclsNotLoaded
        } else if found.denied & operation.bit() != 0 {
            Decision::DenyAcl
        } else if found.allowed & operation.bit() != 0 {
            Decision::AllowAcl
        } else if state.allows_without_acls && !found.has_acls {
            Decision::DefaultAllow
        } else {
            Decision::DefaultDeny
        }
    }

    pub(crate) fn allows_any(
        &self,
        principal: &Principal,
        address: IpAddr,
        operation: Operation,
        resource: Resource,
    ) -> bool {
        let Some(state) = &self.0 else { return true };
        // No ACL has the empty name, so it stands for all resources without ACLs of their own.
        self.decide(principal, address, operation, resource, "").is_allowed()
            || state.index.allows_any(principal, address, operation, resource)
    }
}

impl State {
    fn is_super_user(&self, principal: &Principal) -> bool {
        let is_same = |user: &Principal| user.name == principal.name && user.kind == principal.kind;
        &*principal.kind == NODE_TYPE || self.super_users.iter().any(is_same)
    }
}
