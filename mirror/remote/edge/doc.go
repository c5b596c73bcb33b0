// Package edge implements the link between an edge (a caching mirror) and its centre (the cluster
// that it gets modules and rules from). It defines the messages, and the client that an edge runs.
// Modules and checksum databases are fetched over the standard Go protocols instead.
//
// An edge token has two parts, a secret and the centre's verifier key. Only the secret is sent:
//
//	POST /v1/edge/poll
//	Authorization: Bearer mmt_70d9c57f05c1e8ee_CJ5TBHQKYPXOLE2ZOGCCTQKAV4
//	Modmirror-Nonce: 4OKDQ2JHN7XV3ZB6M5TYLWCE7A
//
//	{"wait":6,"rules":"9f86...","mark":{"cluster":"a1b2","audit":17},"report":{...}}
//
// The response's Modmirror-Statement header contains a signed statement (package rules) about the
// body. The statement is bound to the secret, the route, the nonce and the request body; see
// [Binding]. An impostor can therefore neither forge a response nor replay one.
//
// Promises:
//
//   - While the link works, rules and revocations arrive within 10 seconds. This also holds if the
//     centre's node that is handling the long poll dies silently.
//   - The centre gets hashes of the clients' tokens, never their secrets. It gets JWTs and ledger
//     rows only after it has proven its identity by signing the response to a poll.
//   - A client whose token the edge has cached never waits for the centre.
//   - While the centre is unreachable, cached tokens work for [Config.OfflineTokens], even across a
//     restart. During that period the edge also verifies new JWTs itself (jwt.go). Once the edge
//     has received a token's revocation, that token never works again.
//   - The edge keeps a [Briefing] about each stored module, so that it gives the same answers as
//     the centre even when the link is down (briefer.go).
//   - Ledger rows carry totals, so it is harmless to send a row twice, even to different nodes.
package edge
