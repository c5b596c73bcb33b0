// Package chart tests the Helm chart in deploy/helm; run "make chart". It is a separate module, so
// that Helm and Kubernetes are not dependencies of modmirror.
//
// The tests render the chart with Helm's engine, and decode the result strictly into the API types.
// Those in cmd/e2e/kubernetes run it.
package chart
