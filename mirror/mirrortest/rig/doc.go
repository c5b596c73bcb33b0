// Package rig runs whole mirrors for the tests of package mirror and of its parts. They run in a
// bubble of testing/synctest, on a network in memory.
//
// [New] starts one mirror in front of a fake upstream and checksum database. [NewCluster] starts
// several that share a log. [NewRuled] adds a policy, [NewPrivateRig] private modules, and [NewBench]
// an upstream whose lists a test sets. Each takes options that change the [Setup].
//
// The package imports mirror and its parts, so a test that uses it is in an external test package,
// such as gate_test. A helper that only one package needs stays in the tests of that package.
package rig
