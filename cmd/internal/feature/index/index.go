// Package index serves /index, the feed of stored versions that other mirrors follow. Package feed
// has its format.
//
// A version is listed as soon as it is in this node's catalog. If its files have not reached this
// node yet, the node gets them from a peer when a client requests them.
package index

import (
	"errors"
	"fmt"
	"net/http"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/feed"
)

// Handler returns the handler of /index. If modules is nil, all modules are public. outdated returns
// an error if this node no longer gets the changes of its cluster.
func Handler(m *mirror.Mirror, modules *private.List, c feed.Catalog, outdated func() error) http.Handler {
	visible := filteredFeed{Catalog: c, guard: m.Guard()}
	s := server{guard: m.Guard(), pages: feed.NewPages(visible, modules.IsConfigured, m.Drained()), outdated: outdated}
	return m.Handle(mirror.Options{Index: true}, s.serve)
}

type server struct {
	guard    *guard.Guard
	pages    *feed.Pages
	outdated func() error
}

func (s server) serve(w mirror.Exchange, r *http.Request) error {
	q, err := feed.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return artifact.BadRequest("%v", err)
	}

	// An empty page would keep a follower at this node, and tell it that it is up to date.
	if err := s.outdated(); err != nil {
		return err
	}

	// A follower never returns to a version that a page has omitted, so a failed check fails the page.
	checkFailed := false
	noteFailure := func(err error) error {
		isVerdict := err == nil || errors.Is(err, artifact.ErrLogin) || errors.Is(err, artifact.ErrPolicy)
		checkFailed = checkFailed || !isVerdict
		return err
	}

	mayRead := func(string) bool { return false }
	if q.Private {
		if err := w.LogIn(); err != nil {
			return err
		}
		mayRead = func(modulePath string) bool {
			_, err := s.guard.MayRead(r, modulePath)
			return noteFailure(err) == nil
		}
	}

	ctx, cancel := w.WhileLoggedIn()
	defer cancel()
	if q.Private {
		ctx = withClient(ctx, func(alias string) error { return noteFailure(s.guard.LoggedIn(r, alias)) })
	}

	p, err := s.pages.Page(ctx, q, mayRead)
	if err := w.CheckLogin(); err != nil {
		return err
	}
	if checkFailed {
		err = fmt.Errorf("the client's permissions cannot be checked now; try again: %w", artifact.ErrUnavailable)
	}

	// Replace the error, which may name a private module. Operators can find the details in the log
	// and the status.
	if errors.Is(err, artifact.ErrDamaged) {
		err = fmt.Errorf("the feed stops at an unreadable row of this node's catalog; "+
			"use another node of its cluster: %w", artifact.ErrDamaged)
	}
	if err != nil {
		return artifact.NotAbsent(fmt.Errorf("index: %w", err))
	}

	p.SetHeader(w.Header())
	w.Send(http.StatusOK, "application/x-ndjson", p.Lines)
	return nil
}
