// Package internal has no code. The packages below it make a program of mirror, sumdb and replicate.
// Each imports only those after it.
//
//	cli       the commands and their output
//	server    opens, runs and closes one node, and has its route table
//	bundle    files that carry modules over an air gap
//	importer  copies another store into a running mirror
//	client    how a command reaches a node
//	api       the operator API: its handlers and its JSON
//	config    flags, environment variables and the configuration file
package internal
