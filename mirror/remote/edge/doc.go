// Package edge is the link of a site to its centre: the messages, and the client that an edge
// runs. Modules and checksum databases come by the ordinary protocols.
//
// An edge token has two parts, a secret and the centre's verifier key. Only the secret is sent:
//
//	POST /v1/edge/poll
//	Authorization: Bearer mmt_70d9c57f05c1e8ee_CJ5TBHQKYPXOLE2ZOGCCTQKAV4
//	Modmirror-Nonce: 4OKDQ2JHN7XV3ZB6M5TYLWCE7A
//
//	{"wait":6,"rules":"9f86...","mark":{"cluster":"a1b2","audit":17},"report":{...}}
//
// The header Modmirror-Statement of the answer has a signed statement (package rules) about its
// body. The statement is bound to the secret, the route, the nonce and the question; see [Binding].
// So an impostor can neither forge an answer nor replay one.
//
// Promises:
//
//   - While the link works, rules and revocations arrive within 10 seconds. This also holds if the
//     node of the centre that has the open poll dies silently.
//   - The centre gets hashes of the clients' tokens, never their secrets. It gets JWTs and ledger
//     rows only after it has signed a poll.
//   - A client whose token is remembered never waits for the centre.
//   - Without the centre, remembered tokens work for [Config.OfflineTokens], also after a restart.
//     Once its revocation has arrived, a token never works again. For the same time, the edge
//     verifies new JWTs itself (jwt.go).
//   - The edge has a [Briefing] about each stored module, so that it gives the centre's answers also
//     without the link (briefer.go).
//   - Ledger rows carry totals, so it is harmless to send a row twice, also to another node.
package edge
