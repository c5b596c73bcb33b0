// Package collector tests the export of traces against the OTLP receiver of the OpenTelemetry
// Collector. It is a module of its own, so that the collector is no dependency of the mirror.
// "make collector" builds bin/modmirror, and runs the test.
package collector
