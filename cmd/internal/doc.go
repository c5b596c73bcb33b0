// Package internal has no code. Its subpackages assemble the mirror, sumdb and replicate packages
// into a program. Each subpackage imports only those listed after it.
//
//	cli       the commands and their output
//	server    opens, runs and closes one node, and defines its HTTP routes
//	feature   one package for each optional feature, which server connects to the core
//	client    how a command reaches a node
//	api       the operator API: its handlers and its JSON
//	config    flags, environment variables and the configuration file
package internal
