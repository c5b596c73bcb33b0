// Package remote contains no code. Its subpackages connect a mirror to other mirrors.
//
//	feed   serves the list of versions at /index, and follows another mirror's list
//	edge   defines the messages and the client with which an edge talks to its centre
//	rules  defines the signed format in which a centre distributes its rules to other sites
package remote
