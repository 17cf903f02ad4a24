// The texts that the dashboard may compare: copies of the frozen ones in wire/frames/src/texts.rs.

export const LACKS_PERMISSION = " lacks permission ";
export const ANONYMOUS_HINT = ". The anonymous token is used implicitly when a request does not specify a token.";
export const QUORUM_AGAIN = "reaches a quorum again";
