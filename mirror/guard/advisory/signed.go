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
	"modmirror/mirror/base/stall"
)

// signedPrefix marks a feed that is supplied by a central mirror (the centre).
//
// A site that takes its rules from a centre never reads the URLs or files in the centre's policy.
// It sees each feed as a source such as "signed:9f86d081884c7d65", and the signed rules pin the
// feed's SHA-256. The site gets the content from the centre, a bundle or a peer, and accepts it
// only if the digest matches.
const signedPrefix = "signed:"

// SignedSource returns the name by which sites refer to one of the centre's feeds. The name is a
// hash, so it does not reveal the feed's URL.
func SignedSource(source string) string {
	if isSigned(source) {
		return source
	}
	return signedPrefix + keyOf(source)[:16]
}

func isSigned(source string) bool { return strings.HasPrefix(source, signedPrefix) }

var errNotSent = errors.New("the primary mirror's current copy has not arrived here, over the link or in a bundle")

// Pins lists the feeds that the centre's signed rules require, with their expected digests.
type Pins struct {
	// Digests maps each feed's [SignedSource] name to its SHA-256 in hex. The digest is empty if
	// the centre has no copy of the feed.
	Digests map[string]string
	// VulnDB is the [SignedSource] name of the feed that the centre serves at /vulndb, if any.
	VulnDB string

	// Open downloads a feed from the centre. It is nil if the site has no connection to the centre.
	Open func(ctx context.Context, digest string) (io.ReadCloser, error)
}

// Pin replaces the set of feeds that the centre's signed rules require. They are used in addition
// to those passed to [Feeds.Set]. It does not block.
func (s *Feeds) Pin(p Pins) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pins.Store(&p)
	s.update()
	s.refreshSigned()
}

// refreshSigned triggers a refresh of all feeds that come from the centre.
func (s *Feeds) refreshSigned() {
	for source, f := range *s.active.Load() {
		if isSigned(source) {
			f.refreshNow.Notify()
		}
	}
}

// Put installs body as the content of the feed that has this digest in the centre's signed rules.
// The other nodes then copy the feed from this node.
func (s *Feeds) Put(ctx context.Context, digest string, body io.Reader) error {
	for source, pinned := range s.pins.Load().Digests {
		f := (*s.active.Load())[source]
		if pinned == digest && digest != "" && f != nil {
			defer s.refreshSigned()
			return s.installSigned(ctx, source, f, body)
		}
	}
	return fmt.Errorf("the rules in force name no advisory feed with the SHA-256 %.64s: %w", digest, fs.ErrNotExist)
}

// Digests returns the SHA-256 of each feed in use, keyed by [SignedSource]. The digest is empty if
// this node has no copy of the feed.
func (s *Feeds) Digests() map[string]string {
	all := map[string]string{}
	for source, f := range *s.active.Load() {
		all[SignedSource(source)] = f.digest()
	}
	return all
}

// OpenDigest opens the current feed with the given digest, or returns an error matching
// [fs.ErrNotExist]. A concurrent refresh may replace the file, so the recipient must verify the
// digest.
func (s *Feeds) OpenDigest(digest string) (*os.File, error) {
	for _, f := range *s.active.Load() {
		if digest != "" && f.digest() == digest {
			return os.Open(s.file(f))
		}
	}
	return nil, fmt.Errorf("this node has no advisory feed with the SHA-256 %.64s: %w", digest, fs.ErrNotExist)
}

// fetchSigned installs the copy of a feed whose digest is listed in the centre's signed rules,
// unless this node already uses that copy.
func (s *Feeds) fetchSigned(ctx context.Context, source string, f *feed) error {
	pins := s.pins.Load()
	digest := pins.Digests[source]
	if digest != "" && digest == f.digest() {
		return nil
	}

	err := errNotSent
	if digest != "" {
		err = s.downloadSigned(ctx, source, f, pins)
	}
	if err == nil {
		return nil
	}

	if pins.Open == nil && f.digest() == "" && !s.isInPolicy(source) {
		// This site is updated only by bundles. They may omit a feed that the policy does not use,
		// namely the centre's vulnerability database, so its absence is not an error.
		return nil
	}
	return err
}

// downloadSigned installs the first copy of a feed that has the digest listed in pins. It looks on
// this node first, then asks the centre, and then the peers.
func (s *Feeds) downloadSigned(ctx context.Context, source string, f *feed, pins *Pins) error {
	ctx, cancel := stall.WithBudget(ctx, fetchTimeout)
	defer cancel()

	install := func(body io.ReadCloser, err error) error {
		if err != nil {
			return err
		}
		defer body.Close()
		return s.installSigned(ctx, source, f, body)
	}

	// If the centre only changed the feed's URL, this node already has the file under the feed's
	// old name.
	digest := pins.Digests[source]
	if install(s.OpenDigest(digest)) == nil {
		return nil
	}

	downloadErr := errNotSent
	if pins.Open != nil {
		err := install(pins.Open(ctx, digest))
		if err == nil {
			return nil
		}
		downloadErr = fmt.Errorf("%w: %v", errNotSent, err)
	}

	if s.config.Peers != nil {
		for body := range s.config.Peers(ctx, f.key, f.digest()) {
			if install(body, nil) == nil {
				return nil
			}
		}
	}
	return downloadErr
}

func (s *Feeds) isInPolicy(source string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.policySources, source)
}

// installSigned installs a copy of a feed if it has the digest in the centre's signed rules. Unlike
// [Feeds.install], it allows a copy that is much smaller or older than the current one, because the
// centre has already accepted it.
func (s *Feeds) installSigned(ctx context.Context, source string, f *feed, body io.Reader) error {
	mismatchErr := errors.New("the feed is not the one that the signed rules name")
	err := s.receive(ctx, body, f.digest(), func(x *Index, tmp string) error {
		f.installing.Lock()
		defer f.installing.Unlock()

		if x.digest != s.pins.Load().Digests[source] {
			return mismatchErr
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

	// If body is identical to the installed copy, receive skips the callback above and its digest
	// check. Repeat the check here to cover that case.
	if err == nil && f.digest() != s.pins.Load().Digests[source] {
		return mismatchErr
	}
	return err
}
