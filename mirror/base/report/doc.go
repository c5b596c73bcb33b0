// Package report has no code. The packages below it tell an operator what the program does.
//
//	logqueue  buffered log output, so that a stalled log does not block the program
//	metric    Prometheus metrics
//	progress  the progress bar of long commands
package report
