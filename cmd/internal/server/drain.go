package server

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"syscall"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/task"
)

// lastFetchWait is how long background fetches may continue after the port has been handed over to
// the next process.
const lastFetchWait = time.Second

// drain stops the server within --drain-delay and --drain-timeout. It cancels unfinished fetches
// shortly before it closes connections, so that their clients are told to retry. Cutting off a
// response is not an error, because the client sees a truncated body, never a wrong one.
//
// handOver is [listener.Server.HandOver] if the next process inherits the port, and nil otherwise.
func drain(ctx context.Context, c config.Node, n *Node, srv clientServer, handOver func(context.Context) error,
	log *slog.Logger) error {
	n.mirror.Drain()
	log.Info("draining", "cause", context.Cause(ctx))
	n.website.Pages.Close() // ends the event streams; browsers reconnect to another node

	var sig SignalError
	if errors.As(context.Cause(ctx), &sig) && sig.Signal == syscall.SIGTERM {
		time.Sleep(c.DrainDelay)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.DrainTime)
	defer cancel()

	// Cancel fetches before the drain deadline, so that even a busy machine has time to answer the
	// clients that were waiting for them.
	answerTime := max(c.DrainTime/10, min(c.DrainTime/2, 2*time.Second))
	fetchCtx, cancelFetches := context.WithTimeout(ctx, c.DrainTime-answerTime)
	defer cancelFetches()

	began := time.Now()
	if handOver != nil && handOver(fetchCtx) == nil {
		// All requests have finished, and new clients are waiting for the next process.
		timer := time.AfterFunc(lastFetchWait, cancelFetches)
		defer timer.Stop()
	}

	// A request may need a new fetch at any step, so the fetcher stays open until the last one ends.
	var err error
	requestsDone := make(chan struct{})
	go func() {
		defer close(requestsDone)
		if srv.Shutdown(ctx) != nil {
			log.Warn("in-flight responses were aborted", "after", c.DrainTime)
			err = srv.Close()
		}
	}()
	task.Await(fetchCtx, requestsDone)

	if n.mirror.Close(fetchCtx) != nil {
		log.Warn("in-flight fetches were aborted", "after", time.Since(began).Round(100*time.Millisecond))
	}
	<-requestsDone

	n.logins.FlushUses(context.WithoutCancel(ctx))
	if n.backup.Writes() {
		n.backup.Flush(context.WithoutCancel(ctx))
	}
	n.membership.TransferLeadership(context.WithoutCancel(ctx))
	return err
}

// clientServer is the part of a server that drain needs.
type clientServer interface {
	Shutdown(context.Context) error
	Close() error
}

// SignalError is the cancellation cause of a context that was canceled by an OS signal.
type SignalError struct{ os.Signal }

func (e SignalError) Error() string { return "received " + e.String() }
