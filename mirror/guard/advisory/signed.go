package advisory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"modmirror/mirror/base/disk"
)

// A site that takes its rules from a centre reads no URL or file of the centre's policy. There, a
// feed has a source such as "signed:9f86d081884c7d65", and the signed rules name its SHA-256. The
// copy comes from the centre, a bundle or another node, and counts only if it has that digest.
const signedPrefix = "signed:"

// SignedSource returns the source that a feed has at other sites. It reveals nothing of a URL.
func SignedSource(source string) string {
	if isSigned(source) {
		return source
	}
	return signedPrefix + keyOf(source)[:16]
}

func isSigned(source string) bool { return strings.HasPrefix(source, signedPrefix) }

var errNotSent = errors.New("the centre's current copy has not arrived here, over the link or in a bundle")

// Pins are the feeds that signed rules name.
type Pins struct {
	Digests map[string]string // SHA-256 in hexadecimal, by signed source; "": the centre has no copy
	VulnDB  string            // the signed source that the centre serves at /vulndb, or ""

	// Open gets a feed from the centre. It is nil at a site without a link.
	Open func(ctx context.Context, digest string) (io.ReadCloser, error)
}

// Pin replaces the pinned feeds. They are kept besides those given to Set. It does not block.
func (s *Feeds) Pin(p Pins) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pins.Store(&p)
	s.update()
	s.refreshSigned()
}

// refreshSigned wakes the goroutines of the signed feeds.
func (s *Feeds) refreshSigned() {
	for source, f := range *s.wanted.Load() {
		if isSigned(source) {
			f.due.Notify()
		}
	}
}

// Put puts a pinned feed in force on this node. The other nodes copy it from here.
func (s *Feeds) Put(ctx context.Context, digest string, body io.Reader) error {
	for source, pinned := range s.pins.Load().Digests {
		if f := (*s.wanted.Load())[source]; pinned == digest && digest != "" && f != nil {
			defer s.refreshSigned()
			return s.installSigned(ctx, source, f, body)
		}
	}
	return fmt.Errorf("the rules in force name no advisory feed with the SHA-256 %.64s: %w", digest, fs.ErrNotExist)
}

// Digests returns the SHA-256 of each feed in force, by its [SignedSource]. It is "" without a copy.
func (s *Feeds) Digests() map[string]string {
	all := map[string]string{}
	for source, f := range *s.wanted.Load() {
		all[SignedSource(source)] = f.digest()
	}
	return all
}

// OpenDigest opens the feed in force that has a digest. A refresh may just have replaced the file,
// so the receiver must check the digest. The error matches [fs.ErrNotExist] if there is none.
func (s *Feeds) OpenDigest(digest string) (*os.File, error) {
	for _, f := range *s.wanted.Load() {
		if digest != "" && f.digest() == digest {
			return os.Open(s.file(f))
		}
	}
	return nil, fmt.Errorf("this node has no advisory feed with the SHA-256 %.64s: %w", digest, fs.ErrNotExist)
}

// fetchSigned gets the pinned copy of a feed: from this node, the centre or another node.
func (s *Feeds) fetchSigned(ctx context.Context, source string, f *feed) error {
	pins := s.pins.Load()
	digest := pins.Digests[source]
	if digest != "" && digest == f.digest() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	install := func(body io.ReadCloser, err error) error {
		if err != nil {
			return err
		}
		defer body.Close()
		return s.installSigned(ctx, source, f, body)
	}

	failure := errNotSent
	if digest != "" {
		// If the centre has only changed the URL, this node has the copy under the old source.
		if install(s.OpenDigest(digest)) == nil {
			return nil
		}

		if pins.Open != nil {
			err := install(pins.Open(ctx, digest))
			if err == nil {
				return nil
			}
			failure = fmt.Errorf("%w: %v", errNotSent, err)
		}

		if s.config.Peers != nil {
			for body := range s.config.Peers(ctx, f.key, f.digest()) {
				if install(body, nil) == nil {
					return nil
				}
			}
		}
	}

	if pins.Open == nil && f.digest() == "" && !s.isInPolicy(source) {
		return nil // a bundle need not bring the centre's vulnerability database
	}
	return failure
}

func (s *Feeds) isInPolicy(source string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.inPolicy, source)
}

// installSigned puts a copy in force if it has the pinned digest. The centre has accepted the copy,
// so it may be smaller or older than the last one.
func (s *Feeds) installSigned(ctx context.Context, source string, f *feed, body io.Reader) error {
	errOther := errors.New("the feed is not the one that the signed rules name")
	err := s.receive(ctx, body, f.digest(), func(x *Index, tmp string) error {
		f.installing.Lock()
		defer f.installing.Unlock()

		if x.digest != s.pins.Load().Digests[source] {
			return errOther
		}
		if err := disk.Install(tmp, s.file(f)); err != nil {
			return err
		}

		f.index.Store(x)
		f.direct.Store(true)
		s.changes.Add(1)
		s.config.Log.Info("advisory feed updated", "feed", source, "advisories", x.entries)
		return nil
	})

	// The callback does not run if body equals the installed copy, so the digest is checked here too.
	if err == nil && f.digest() != s.pins.Load().Digests[source] {
		return errOther
	}
	return err
}
