// Package chart tests the Helm chart in deploy/helm; run "make chart". It is a separate module, so
// that Helm and Kubernetes are not dependencies of modmirror.
//
// The tests render the chart with Helm's engine, decode the result strictly into the API types, and
// run the containers' command lines as local processes. No API server, scheduler or network plugin
// is involved.
package chart
