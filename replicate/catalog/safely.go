package catalog

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"modmirror/mirror/artifact"
)

// Values for the first argument of [Safely].
const (
	recoverAllPanics = true
	repanicOnBugs    = false
)

// Safely runs f, and turns a panic or memory fault into an error that matches
// [artifact.ErrDamaged]. bbolt panics or faults when it reads a damaged page, and that must not
// stop the parts of the node that do not need the page.
//
// If recoverAll is false, a runtime error outside of bbolt, such as a nil dereference, counts as a
// bug in modmirror and still panics.
func Safely(recoverAll bool, f func() error) (err error) {
	previous := debug.SetPanicOnFault(true) // affects only this goroutine
	defer debug.SetPanicOnFault(previous)
	defer func() {
		r := recover()
		if runtimeErr, ok := r.(runtime.Error); ok && !recoverAll {
			if !isFault(runtimeErr) && !panickedInBolt() {
				panic(runtimeErr)
			}
		}
		if r != nil {
			err = fmt.Errorf("damaged pages: %v: %w", r, artifact.ErrDamaged)
		}
	}()

	return f()
}

// isFault reports whether err is a memory fault. See [debug.SetPanicOnFault].
func isFault(err runtime.Error) bool {
	_, ok := err.(interface{ Addr() uintptr })
	return ok
}

// panickedInBolt reports whether the current panic started in bbolt's code. That happens, for
// example, when bbolt reads an offset from a damaged page and indexes a slice with it.
//
// It must be called from a deferred function, while the panicking function is still on the stack.
// That function is the first caller of runtime.gopanic that is not part of the Go runtime.
func panickedInBolt() bool {
	var pcs [32]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs[:])])

	pastPanic := false
	for {
		frame, more := frames.Next()
		inRuntime := strings.HasPrefix(frame.Function, "runtime.") || strings.HasPrefix(frame.Function, "internal/")
		if pastPanic && !inRuntime {
			return strings.HasPrefix(frame.Function, "go.etcd.io/bbolt")
		}
		pastPanic = pastPanic || frame.Function == "runtime.gopanic"
		if !more {
			return false
		}
	}
}
