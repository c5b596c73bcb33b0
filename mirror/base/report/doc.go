// Package report has no code. The packages below it tell an operator what the program does.
//
//	logqueue  a log whose reader cannot stop the program
//	metric    Prometheus metrics
//	progress  the progress bar of long commands
package report
