// The texts of errors that the dashboard may compare: copies of the frozen ones in wire/frames/src/texts.rs.

export const ACL_NOT_FOUND = "ACL not found";
export const LACKS_PERMISSION = " lacks permission ";
export const ANONYMOUS_HINT = ". The anonymous token is used implicitly when a request does not specify a token.";
export const NO_LEADER = "No cluster leader";
export const NO_SERVERS = "No known Consul servers";
export const NEEDS_LEVEL = " needs feature level ";
export const QUORUM_AGAIN = "reaches a quorum again";
