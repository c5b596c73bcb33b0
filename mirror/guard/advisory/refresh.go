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
)

const (
	urlEvery   = 15 * time.Minute // how often a URL is fetched
	localEvery = 10 * time.Second // how often a file or another node is checked
	// earlyAfter is the minimum time since the last refresh for RefreshEarly to trigger another.
	earlyAfter   = time.Minute
	fetchTimeout = 10 * time.Minute
	// peerGrace delays the alarm on a node that cannot read a feed's source itself. It gives a peer
	// time to download the feed first.
	peerGrace = 30 * time.Second
)

// follow refreshes one feed until ctx ends.
func (s *Feeds) follow(ctx context.Context, source string, f *feed) {
	every, maxBackoff := urlEvery, urlEvery
	if fileOf(source) != "" || s.config.NoUpstream || isSigned(source) {
		every, maxBackoff = localEvery, time.Minute
	}

	began := time.Now()
	backoff := time.Second
	alarmed := false
	for {
		err := s.refresh(ctx, source, f)
		if ctx.Err() != nil {
			return
		}

		st := Status{Checked: time.Now().UTC()}
		wait := every
		if err == nil {
			backoff = time.Second
			alarmed = false
		} else {
			st = Status{Checked: cmp.Or(f.status.Load(), &Status{}).Checked, Error: artifact.Truncate(err.Error(), 400)}
			wait = backoff
			backoff = min(2*backoff, maxBackoff)
			if !alarmed && (!isElsewhere(err) || time.Since(began) >= peerGrace) {
				s.alarm(source, f, err)
				alarmed = true
			}
		}
		f.status.Store(&st)

		select {
		case <-time.After(wait):
		case <-f.due:
			began = time.Now()
		case <-ctx.Done():
			return
		}
	}
}

// RefreshEarly triggers a refresh ahead of schedule, for use when another node may have newer
// feeds. It skips feeds that were just refreshed or are failing. It does not block.
func (s *Feeds) RefreshEarly() {
	for _, f := range *s.wanted.Load() {
		if st := f.status.Load(); st != nil && st.Error == "" && time.Since(st.Checked) >= earlyAfter {
			f.due.Notify()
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

// isElsewhere reports whether err merely means that this node has no access to the feed's source,
// and must get the feed from another node.
func isElsewhere(err error) bool {
	return errors.Is(err, errNoUpstream) || errors.Is(err, errNotSent) || errors.Is(err, fs.ErrNotExist)
}

// refresh updates a feed from its source, or else from another node. A fault of the source is
// returned even if another node has a copy.
func (s *Feeds) refresh(ctx context.Context, source string, f *feed) error {
	if isSigned(source) {
		err := s.fetchSigned(ctx, source, f)
		f.direct.Store(err == nil)
		return err
	}

	err := s.fromSource(ctx, source, f)
	f.direct.Store(err == nil)
	if err == nil || s.config.Peers == nil {
		return err
	}

	peerErr := s.fromPeers(ctx, source, f)
	switch {
	case !isElsewhere(err):
		return err
	case peerErr != nil:
		return fmt.Errorf("%w; %v", err, peerErr)
	}
	return nil
}

// fromPeers asks the other nodes for the feed and installs the first usable copy.
func (s *Feeds) fromPeers(ctx context.Context, source string, f *feed) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	err := errors.New("no other node has a current copy")
	for body := range s.config.Peers(ctx, f.key, f.digest()) {
		r := bufio.NewReader(body)
		_, err = r.Peek(1)
		switch {
		case err == io.EOF && f.digest() != "": // an empty response means that our copy is current
			err = nil
		case err == nil:
			err = s.install(ctx, source, f, r, true)
		}
		body.Close()

		if err == nil {
			break
		}
	}
	return err
}

func (f *feed) digest() string { return cmp.Or(f.index.Load(), &Index{}).digest }

func (s *Feeds) fromSource(ctx context.Context, source string, f *feed) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	body, tag, err := s.config.open(ctx, source, f.tag)
	if body == nil {
		return err
	}
	defer body.Close()

	if err := s.install(ctx, source, f, body, false); err != nil {
		return err
	}
	f.tag = tag
	return nil
}

// install validates a new copy of a feed, saves it to disk and starts using it.
func (s *Feeds) install(ctx context.Context, source string, f *feed, body io.Reader, fromPeer bool) error {
	return s.receive(ctx, body, f.digest(), func(x *Index, tmp string) error {
		switch old := cmp.Or(f.index.Load(), &Index{}); {
		case x.entries*10 <= old.entries*6: // the feed has lost at least 40% of its entries
			return fmt.Errorf("the feed shrank from %d to %d advisories; "+
				"to accept that, rename the file or append #2 to the URL", old.entries, x.entries)
		case fromPeer && x.modified.Before(old.modified):
			return errors.New("the copy of another node is older")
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
		if ids := x.Unreadable(); len(ids) > 0 {
			s.config.Log.Warn("an advisory feed has names or versions that cannot be read", "feed", Name(source),
				"count", len(ids), "first", ids[:min(len(ids), 5)])
		}
		return nil
	})
}

// receive writes body to a temporary file, parses it and passes the result to the callback. The
// have argument is the digest of the current copy. If body has the same digest, receive returns nil
// without parsing it.
func (s *Feeds) receive(ctx context.Context, body io.Reader, have string, use func(x *Index, tmp string) error) error {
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
	size, err := io.Copy(io.MultiWriter(tmp, hash), io.LimitReader(body, maxFeed+1))
	if err := errors.Join(err, tmp.Close()); err != nil {
		return err
	}
	if hex.EncodeToString(hash.Sum(nil)) == have {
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

// Copy opens the saved copy of a feed for a peer. The have argument is the digest of the peer's
// copy, or "" if it has none. If the digests match, the returned reader is empty.
//
// If the peer already has a copy, Copy fails unless this node reads the source directly. Otherwise
// two nodes with stale copies could keep telling each other that they are up to date.
func (s *Feeds) Copy(key, have string) (io.ReadCloser, error) {
	for _, f := range *s.wanted.Load() {
		switch {
		case f.key != key, f.digest() == "", have != "" && !f.direct.Load():
		case f.digest() == have:
			return http.NoBody, nil
		default:
			return os.Open(s.file(f))
		}
	}
	return nil, fmt.Errorf("no current copy of this feed: %w", artifact.ErrUnavailable)
}
