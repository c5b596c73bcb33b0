// Package e2e tests the whole product, with real processes and the real go command. Most
// scenarios have the build tag "long", and are run by "make long".
//
// Two subpackages need only Go:
//
//	harness   starts nodes, clusters and their fake sources for all these tests
//	repotest  checks the repository: docs, deploy files, imports, build tags and mutants
//
// The others have further requirements, and are run by the make target of the same name:
//
//	week      an ordinary week of a team, with its results in a table; it needs promtool
//	incidents whether revocations, denials and new keys survive later events, in a table
//	faults    kills, stops and cuts off processes that are built with failpoints
//	wan       nine nodes in three zones, in network namespaces
//	failover  builds in three zones and at an edge, during one short failure after the other
//	browser   the pages in Chromium; browser/signin signs in with another project's OIDC provider
//	s3        the bucket, with the S3 server that s3/versitygw pins
//	clouds    buckets on Google Cloud and Azure, with their emulators
//	systemd   the packages, in containers
//	release   the images (make containers), and the files of a release (make published)
//	clients   the manual's recipes, with the real Renovate, mise, Bazel and gopls
//	platforms the binaries for Windows and arm64, under emulation
//	chart     the templates of the Helm chart; kubernetes runs them on a real cluster
//	real      the public Go module proxy and sum.golang.org
//	soak      mixed load for half an hour
//	bench     measurements against nginx and other limits
package e2e
