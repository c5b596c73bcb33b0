package advisory

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Each node reads a feed on its own timer. While their copies differ, a client with GOPROXY=A|B takes
// from B the malware that A refuses. So a node announces the copy that it has read, and the others
// then read the feed too.

// prompt asks for a refresh ahead of schedule.
type prompt struct {
	copy string        // the start of the digest that another node has announced, or ""
	done chan struct{} // closed after the refresh, if it is not nil
}

const (
	maxPrompts   = 32 // the prompts that can wait for one feed
	announcedLen = 16 // the characters of a digest or key that identify it to other nodes
)

// has reports whether the node's copy is the announced one.
func (f *feed) has(announced string) bool {
	return announced != "" && strings.HasPrefix(f.digest(), announced)
}

// finish announces the result of a refresh. If another node has prompted the refresh, only that node's
// copy is announced. Otherwise a feed that differs in each response would keep all nodes reading it.
func (f *feed) finish(cause prompt) {
	mayAnnounce := cause.copy == "" || f.has(cause.copy)
	if digest := f.digest(); digest != "" && f.direct.Load() && mayAnnounce {
		f.announced.Store(new(digest[:announcedLen]))
	}

	if cause.done != nil {
		close(cause.done)
	}
}

// Announced identifies the copies that this node has read from their sources, for [Feeds.NotePeer] on
// the other nodes. It reveals no source.
func (s *Feeds) Announced() map[string]string {
	copies := map[string]string{}
	for _, f := range *s.active.Load() {
		if digest := f.announced.Load(); digest != nil {
			copies[f.key[:announcedLen]] = *digest
		}
	}
	return copies
}

// NotePeer takes the result of [Feeds.Announced] on another node. If that node announces a new copy that
// this node lacks, this node refreshes the feed once. NotePeer does not block.
func (s *Feeds) NotePeer(node string, copies map[string]string) {
	s.mu.Lock()
	before := s.peerCopies[node]
	s.peerCopies[node] = copies
	s.mu.Unlock()

	for _, f := range *s.active.Load() {
		key := f.key[:announcedLen]
		if digest := copies[key]; digest != "" && digest != before[key] {
			select {
			case f.prompts <- prompt{copy: digest}:
			default: // the refreshes that wait will read this copy too
			}
		}
	}
}

// Refresh reads all feeds now, and waits for that until ctx is done. It returns a warning for each feed
// that has failed or is not finished.
func (s *Feeds) Refresh(ctx context.Context) (warnings []string) {
	active := *s.active.Load()
	done := map[string]chan struct{}{}
	for source, f := range active {
		done[source] = make(chan struct{})
		select {
		case f.prompts <- prompt{done: done[source]}:
		default: // the refreshes that wait will read it
		}
	}

	for _, source := range slices.Sorted(maps.Keys(active)) {
		select {
		case <-done[source]:
		case <-ctx.Done():
		}

		select {
		case <-done[source]:
			if failure := active[source].status.Load().Error; failure != "" {
				warnings = append(warnings, fmt.Sprintf("the advisory feed %s cannot be read: %s", Name(source), failure))
			}
		default:
			warnings = append(warnings,
				fmt.Sprintf("the advisory feed %s is still being read; see modmirror policy show", Name(source)))
		}
	}
	return warnings
}
