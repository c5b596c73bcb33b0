package catalog

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
)

// Values for the first argument of [Safely].
const (
	recoverAllPanics = true
	repanicOnBugs    = false
)

const boltPackage = "go.etcd.io/bbolt"

// Safely runs f, and turns a panic or memory fault into an error that matches
// [artifact.ErrDamaged]. bbolt panics or faults when it reads a damaged page, and that must not
// stop the parts of the node that do not need the page.
//
// If recoverAll is false, a runtime error outside of bbolt, such as a nil dereference, counts as a
// bug in modmirror and still panics.
//
// If both meta pages are damaged, Safely ends the process. Every later transaction, and closing the
// file, would otherwise block permanently.
func Safely(recoverAll bool, f func() error) (err error) {
	previous := debug.SetPanicOnFault(true) // affects only this goroutine
	defer debug.SetPanicOnFault(previous)
	defer func() {
		r := recover()
		if r == nil {
			return
		}

		stack := panicStack()
		if slices.ContainsFunc(stack, beginsTransaction) {
			crash(r)
		}

		// bbolt causes runtime errors too, such as by indexing a slice with an offset from a
		// damaged page.
		inBolt := len(stack) > 0 && strings.HasPrefix(stack[0], boltPackage)
		if runtimeErr, ok := r.(runtime.Error); ok && !recoverAll && !isFault(runtimeErr) && !inBolt {
			panic(runtimeErr)
		}
		err = fmt.Errorf("damaged pages: %v: %w", r, artifact.ErrDamaged)
	}()

	return f()
}

// isFault reports whether err is a memory fault. See [debug.SetPanicOnFault].
func isFault(err runtime.Error) bool {
	_, ok := err.(interface{ Addr() uintptr })
	return ok
}

// beginsTransaction reports whether the function starts a transaction of bbolt. It reads the meta
// pages under a lock that a panic does not release.
func beginsTransaction(function string) bool {
	return strings.HasPrefix(function, boltPackage+".(*DB).begin")
}

// crash ends the process. It panics in a new goroutine, because net/http and background tasks
// recover from the panics of their own.
func crash(cause any) {
	const format = "the catalog or the Raft log is damaged, and cannot be read any more (%v): " +
		"check the disk, then run modmirror fsck"

	go panic(fmt.Sprintf(format, cause))
	select {}
}

// panicStack returns the names of the functions that the current panic has interrupted, innermost
// first, and without those of the Go runtime.
//
// It must be called from a deferred function, while those functions are still on the stack.
func panicStack() []string {
	var pcs [32]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs[:])])

	var stack []string
	pastPanic := false
	for {
		frame, more := frames.Next()
		inRuntime := strings.HasPrefix(frame.Function, "runtime.") || strings.HasPrefix(frame.Function, "internal/")
		if pastPanic && !inRuntime {
			stack = append(stack, frame.Function)
		}
		pastPanic = pastPanic || frame.Function == "runtime.gopanic"
		if !more {
			return stack
		}
	}
}
