// Package feed implements /index, which lists a mirror's versions in the order of their
// publication. It uses the same format as the public module index (index.golang.org). [Pages]
// serves the feed, and a [Follower] copies the versions of another mirror's feed.
//
//	GET /index?since=2019-04-10T19:08:52.997264Z&limit=2000
//
//	{"Path":"golang.org/x/text","Version":"v0.3.0","Timestamp":"2019-04-10T19:08:52.997264Z"}
//	{"Path":"golang.org/x/net","Version":"v0.1.0","Timestamp":"2019-04-10T19:08:53.000001Z"}
//
// The info, go.mod and zip of a version (its parts) can be published at different times. Each
// publication moves the version's only entry to the end of the feed. So:
//
//   - Timestamps are unique and ascending.
//   - A client that resumes at the timestamp of its last entry gets each later publication once. It
//     also gets that last entry again, unless the entry has moved. An earlier entry reappears only
//     when another of its parts is published.
//   - No entry is ever inserted before the end that a mirror has reported. A lagging node reports an
//     earlier end.
//
// All parameters are optional, and unknown ones are ignored. The public index supports only since
// and limit.
//
//	since    RFC 3339 time, inclusive
//	limit    1 to 2000 entries; default 2000
//	wait     how long to wait if there is no entry, such as 30s; at most 1m
//	parts    1 adds the published parts to each entry: "Parts":["info","mod","zip"]
//	private  1 adds the private modules that the client may read
//
// The response has these headers:
//
//	Modmirror-Feed-Id       the cluster that the feed belongs to
//	Modmirror-Feed-Through  the time up to which the response is complete
//	Modmirror-Feed-Behind   the number of changes after that time
//	Modmirror-Feed-Policy   the version of the policy that filtered the entries
//
// If the policy stops refusing a version, the version reappears at its old position, not at the
// end.
//
// A Follower promises:
//
//   - It skips nothing. Its cursor (its saved position in the feed) moves past an entry only when
//     the local mirror has stored all of the entry's parts durably, or when the entry has failed
//     and is in the retry list. That list is saved with the cursor.
//   - If either mirror refuses a version, it copies the go.mod, but not the zip.
//   - It rereads earlier entries, to pick up versions that either mirror has stopped refusing. It
//     does so after a restart or a new policy, and every 10 s to 6 hours: about every 8 minutes for
//     10,000 versions.
//   - After a crash it resumes at the cursor. Repeating an entry is harmless.
//   - It does not trust the source: the local mirror verifies every artifact (see package gate).
package feed
