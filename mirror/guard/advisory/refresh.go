package advisory

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/stall"
)

const (
	urlInterval   = 15 * time.Minute // how often a URL is fetched
	localInterval = 10 * time.Second // how often a file or another node is checked
	// minRefreshInterval is how long RefreshEarly skips a feed after it was refreshed.
	minRefreshInterval = time.Minute
	fetchTimeout       = 10 * time.Minute // starts anew while a feed is arriving
	// peerGrace delays the alarm on a node that cannot read a feed's source itself. It gives a peer
	// time to download the feed first.
	peerGrace = 30 * time.Second
)

// refreshLoop periodically refreshes one feed until ctx is done. It retries failures with backoff,
// and raises at most one alarm for each run of failures.
func (s *Feeds) refreshLoop(ctx context.Context, source string, f *feed) {
	interval, maxBackoff := urlInterval, urlInterval
	if fileOf(source) != "" || s.config.NoUpstream || isSigned(source) {
		interval, maxBackoff = localInterval, time.Minute
	}

	began := time.Now()
	backoff := time.Second
	alarmed := false
	var cause prompt
	for {
		err := s.refresh(ctx, source, f)
		if ctx.Err() != nil {
			return
		}

		status := Status{Checked: time.Now().UTC()}
		wait := interval
		if err == nil {
			backoff = time.Second
			alarmed = false
		} else {
			const maxErrorLen = 400
			previous := cmp.Or(f.status.Load(), &Status{})
			status = Status{Checked: previous.Checked, Error: printable.Truncate(err.Error(), maxErrorLen)}
			wait = backoff
			backoff = min(2*backoff, maxBackoff)

			waitingForPeer := needsPeerCopy(err) && time.Since(began) < peerGrace
			if !alarmed && !waitingForPeer {
				s.alarm(source, f, err)
				alarmed = true
			}
		}
		f.status.Store(&status)
		f.finish(cause)

		var isEarly bool
		cause, isEarly = f.awaitRefresh(ctx, wait)
		if ctx.Err() != nil {
			return
		}
		if isEarly {
			began = time.Now()
		}
	}
}

// awaitRefresh waits until the next refresh is due, or ctx is done. It returns the prompt that has
// caused the refresh, if any, and reports whether [feed.refreshNow] has.
func (f *feed) awaitRefresh(ctx context.Context, wait time.Duration) (_ prompt, isEarly bool) {
	due := time.After(wait)
	for {
		select {
		case <-due:
			return prompt{}, false
		case <-f.refreshNow:
			return prompt{}, true
		case p := <-f.prompts:
			if !f.has(p.copy) {
				return p, false
			}
		case <-ctx.Done():
			return prompt{}, false
		}
	}
}

// RefreshEarly triggers a refresh ahead of schedule, for use when another node may have newer
// feeds. It skips feeds that were just refreshed or are failing. It does not block.
func (s *Feeds) RefreshEarly() {
	for _, f := range *s.active.Load() {
		if st := f.status.Load(); st != nil && st.Error == "" && time.Since(st.Checked) >= minRefreshInterval {
			f.refreshNow.Notify()
		}
	}
}

func (s *Feeds) alarm(source string, f *feed, err error) {
	effect := "the last good copy stays in force"
	if f.index.Load() == nil {
		effect = "there is no copy, so it refuses nothing"
	}

	s.config.Log.Error("cannot refresh an advisory feed; "+effect, "feed", Name(source), "err", err)
	if s.config.Alarm != nil {
		s.config.Alarm("cannot refresh an advisory feed; %s: %s", effect, artifact.PublicText(err, 300))
	}
}

// needsPeerCopy reports whether err merely means that this node has no access to the feed's source,
// and must get the feed from another node.
func needsPeerCopy(err error) bool {
	return errors.Is(err, errNoUpstream) || errors.Is(err, errNotSent) || errors.Is(err, fs.ErrNotExist)
}

// refresh updates a feed from its source, or else from another node. If the source itself is
// broken, refresh returns that error even if another node supplied a copy.
func (s *Feeds) refresh(ctx context.Context, source string, f *feed) error {
	if isSigned(source) {
		err := s.fetchSigned(ctx, source, f)
		f.direct.Store(err == nil)
		return err
	}

	err := s.refreshFromSource(ctx, source, f)
	f.direct.Store(err == nil)
	if err == nil || s.config.Peers == nil {
		return err
	}

	peerErr := s.refreshFromPeers(ctx, source, f)
	switch {
	case !needsPeerCopy(err):
		return err
	case peerErr != nil:
		return fmt.Errorf("%w; %v", err, peerErr)
	}
	return nil
}

// refreshFromPeers asks the other nodes for the feed and installs the first usable copy.
func (s *Feeds) refreshFromPeers(ctx context.Context, source string, f *feed) error {
	ctx, cancel := stall.WithBudget(ctx, fetchTimeout)
	defer cancel()

	err := errors.New("no other node has a current copy")
	for body := range s.config.Peers(ctx, f.key, f.digest()) {
		r := bufio.NewReader(body)
		_, err = r.Peek(1)
		switch {
		case err == io.EOF && f.digest() != "": // an empty response means that our copy is current
			err = nil
		case err == nil:
			const fromPeer = true
			err = s.install(ctx, source, f, r, fromPeer)
		}
		body.Close()

		if err == nil {
			break
		}
	}
	return err
}

// digest returns the SHA-256 of this node's copy of the feed, or "" if there is none.
func (f *feed) digest() string { return cmp.Or(f.index.Load(), &Index{}).digest }

func (s *Feeds) refreshFromSource(ctx context.Context, source string, f *feed) error {
	ctx, cancel := stall.WithBudget(ctx, fetchTimeout)
	defer cancel()

	body, tag, err := s.config.open(ctx, source, f.tag)
	if body == nil { // the request failed, or the feed has not changed
		return err
	}
	defer body.Close()

	const fromPeer = false
	if err := s.install(ctx, source, f, body, fromPeer); err != nil {
		return err
	}
	f.tag = tag
	return nil
}

// install validates a new copy of a feed, saves it to disk and starts using it.
func (s *Feeds) install(ctx context.Context, source string, f *feed, body io.Reader, fromPeer bool) error {
	return s.receive(ctx, body, f.digest(), func(x *Index, tmp string) error {
		old := cmp.Or(f.index.Load(), &Index{})
		switch {
		case x.entries*10 <= old.entries*6: // the feed has lost at least 40% of its entries
			return fmt.Errorf("the feed shrank from %d to %d advisories; "+
				"see docs/policy.md#advisory-feeds", old.entries, x.entries)
		case fromPeer && x.modified.Before(old.modified):
			return errors.New("the copy from another node is older")
		case x.vulndb == nil && source == s.config.VulnDB:
			return fmt.Errorf("not a Go vulnerability database: want a zip of at most %d MiB with index/modules.json",
				maxVulnDB>>20)
		}

		if err := disk.Install(tmp, s.file(f)); err != nil {
			return err
		}
		f.tag = ""
		f.index.Store(x)
		s.changes.Add(1)

		s.config.Log.Info("advisory feed updated", "feed", Name(source), "advisories", x.entries)
		if warning := x.EcosystemWarning(); warning != "" {
			s.config.Log.Warn("an advisory feed may have a misspelt ecosystem", "feed", Name(source), "err", warning)
		}
		if ids := x.Unreadable(); len(ids) > 0 {
			s.config.Log.Warn("an advisory feed has names or versions that cannot be read", "feed", Name(source),
				"count", len(ids), "first", ids[:min(len(ids), 5)])
		}
		return nil
	})
}

// receive writes body to a temporary file, parses it and passes the result to the callback. If
// the SHA-256 of body equals currentDigest, receive returns nil without parsing it.
func (s *Feeds) receive(ctx context.Context, body io.Reader, currentDigest string,
	use func(x *Index, tmp string) error) error {
	if s.config.CheckSpace != nil {
		if err := s.config.CheckSpace(0); err != nil {
			return err
		}
	}
	if err := disk.MakeDir(s.config.Dir, disk.SyncDir); err != nil {
		return err
	}

	tmp, err := os.CreateTemp(s.config.Dir, "feed"+disk.TempMark)
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name())

	hash := sha256.New()
	size, err := io.Copy(io.MultiWriter(tmp, hash), io.LimitReader(stall.Reporting(ctx, body), maxFeed+1))
	if err := errors.Join(err, tmp.Close()); err != nil {
		return err
	}
	if hex.EncodeToString(hash.Sum(nil)) == currentDigest {
		return nil
	}
	if size > maxFeed {
		return fmt.Errorf("the feed is larger than %d MiB", maxFeed>>20)
	}

	if !s.parsing.Acquire(ctx) {
		return fmt.Errorf("wait until another feed is parsed: %w", ctx.Err())
	}
	x, err := readFile(ctx, tmp.Name())
	s.parsing.Release()
	if err != nil {
		return err
	}
	return use(x, tmp.Name())
}

// Copy opens the saved copy of a feed for a peer. The peer passes the digest of its own
// copy, or "" if it has none. If the digests match, the returned reader is empty.
//
// If the peer already has a copy, Copy fails unless this node reads the source directly. Otherwise
// two nodes with stale copies could keep telling each other that they are up to date.
func (s *Feeds) Copy(key, peerDigest string) (io.ReadCloser, error) {
	for _, f := range *s.active.Load() {
		if f.key != key || f.digest() == "" {
			continue
		}
		if peerDigest != "" && !f.direct.Load() {
			continue
		}

		if f.digest() == peerDigest {
			return http.NoBody, nil
		}
		return os.Open(s.file(f))
	}
	return nil, fmt.Errorf("no current copy of this feed: %w", artifact.ErrUnavailable)
}
