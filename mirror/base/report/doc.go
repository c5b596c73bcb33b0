// Package report has no code. Its subpackages provide logging, metrics and progress output.
//
//	httplog   the log levels for the messages of an HTTP server
//	logqueue  buffered log output, so that a stalled log does not block the program
//	metric    Prometheus metrics
//	problem   lasting faults that need an operator
//	progress  the progress bar of long commands
package report
