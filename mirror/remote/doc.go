// Package remote has no code. The packages below it connect a mirror to other mirrors.
//
//	feed   /index, and following the feed of another mirror
//	edge   the link of an edge to its centre: the messages and the client
//	rules  the signed form in which a centre tells other sites its rules
package remote
