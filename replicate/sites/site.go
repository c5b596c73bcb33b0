package sites

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate"
)

// ErrOlder means that a site was offered rules that are older than its current rules.
var ErrOlder = errors.New("this mirror has newer rules, and keeps them")

// SiteConfig configures a [Site]. All fields are required.
type SiteConfig struct {
	Replica *replicate.Node
	Feeds   *advisory.Feeds
	Sync    func(context.Context) error // waits until this node has applied all committed entries
	Log     *slog.Logger

	IsPrivate func(modulePath string) bool // see [Host]
}

// Link connects a site with its centre. A site with a Link receives the centre's rules as they
// change. A site without a Link gets rules only by importing bundle files.
type Link struct {
	// OpenFeed gets an advisory feed from the centre, by its SHA-256 in hexadecimal.
	OpenFeed func(ctx context.Context, digest string) (io.ReadCloser, error)
	// Changed, if not nil, is called in order with each set of rules that takes effect on this
	// node. It must not block, or call any Site method other than Current.
	Changed func(*rules.Rules)
}

// Site enforces the rules of another cluster, called the centre, on one node. It does nothing until
// it receives rules.
//
// New rules are first held in memory, where the guard sees them (overlay.go). The site then commits
// the signed rules, followed by an ordinary command for each difference from the catalog
// (commit.go). The code that deletes zips, renders web pages and writes the audit log can therefore
// treat the centre's decisions like local decisions.
type Site struct {
	config SiteConfig

	link    atomic.Pointer[Link]        // nil if the site gets its rules only from bundles
	current atomic.Pointer[signedRules] // the newest rules on this node; replaced under mu
	pending atomic.Bool                 // whether the current rules may not be fully committed yet; set under mu
	changes atomic.Uint64               // incremented when the rules change or finish being committed
	lastErr atomic.Pointer[error]       // the error from the last attempt to load or commit the rules, or nil

	mu         sync.Mutex
	commitLock task.Semaphore // used as a lock, so that only one commit runs at a time
	wake       task.Signal    // tells Run that there are new rules
}

// OpenSite returns a Site that enforces the rules stored in the catalog. The caller must run
// [Site.Run].
func OpenSite(ctx context.Context, c SiteConfig) *Site {
	s := &Site{config: c, commitLock: make(task.Semaphore, 1), wake: task.NewSignal()}
	// Record an error instead of failing: a node with a damaged catalog has to start before it can
	// be repaired.
	if _, err := s.load(ctx); err != nil {
		s.lastErr.Store(&err)
	}
	return s
}

// Obey links the site to a centre, whose rules it then follows continuously. Call it once, before
// Run.
func (s *Site) Obey(l Link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.link.Store(&l)
	if a := s.current.Load(); a != nil {
		// Mark the rules as pending: the previous process may have stopped partway through the
		// commit.
		const pending = true
		s.enforce(a, pending)
	}
}

func (s *Site) hasLink() bool { return s != nil && s.link.Load() != nil }

// Current returns the rules in force on this node, or nil. The caller must not change them.
func (s *Site) Current() *rules.Rules {
	if a := s.current.Load(); a != nil {
		return a.rules
	}
	return nil
}

// Adopt verifies signed rules and starts enforcing them. Adopting the same rules again is harmless.
// To prevent replays, a caller that requested the rules must check that [rules.Statement.For]
// matches the nonce in its request.
//
// If the site has a [Link], Adopt returns immediately and the rules are committed in the
// background. Otherwise it waits until they are committed for the whole cluster. If that fails,
// they still apply on this node, and Run retries the commit.
func (s *Site) Adopt(ctx context.Context, signed, body []byte, key note.Verifier) error {
	st, err := rules.Open(signed, key, rules.KindRules)
	if err != nil {
		return err
	}
	received, err := s.parseRules(st, signed, body)
	if err != nil {
		return err
	}

	if s.hasLink() {
		return s.enforceIfNewer(received, fromCentre)
	}
	if err := received.rules.CheckProtocol(); err != nil {
		return fmt.Errorf("%v: %w", err, artifact.ErrPolicy)
	}

	// Catch up first, because another node may have adopted newer rules. The error can be ignored:
	// if there is no quorum, the commit below reports it.
	_ = s.config.Sync(ctx)
	if _, err := s.load(ctx); err != nil {
		return err
	}
	if err := s.enforceIfNewer(received, fromCentre); err != nil {
		return err
	}
	if err := s.commit(ctx); err != nil {
		return fmt.Errorf("the rules are in force on this node only, until it can commit them: %w", err)
	}
	return nil
}

// origin identifies where a set of rules came from.
type origin int

const (
	fromCentre  origin = iota // received over the link, or in a bundle
	fromCatalog               // committed earlier, by any node of this cluster
)

// enforceIfNewer starts enforcing the given rules on this node, unless they are older than the
// current rules. If they are older and their content differs, the error matches [ErrOlder].
func (s *Site) enforceIfNewer(next *signedRules, source origin) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	old := s.current.Load()
	sameContent := old != nil && old.Digest == next.Digest
	if old != nil && next.isOlder(old.signedStatement) {
		if sameContent {
			return nil
		}
		return fmt.Errorf("%w: they are from %s (entry %d), and these are from %s (entry %d)", ErrOlder,
			old.Issued.Format(time.RFC3339), old.Index, next.Issued.Format(time.RFC3339), next.Index)
	}

	if old != nil && !next.hasSameSigner(old.signedStatement) {
		s.config.Log.Warn("the rules now come from another cluster or key; if the primary mirror was restored, it may lack recent rules",
			"cluster", next.Cluster, "former", old.Cluster)
	} else if sameContent && (source == fromCatalog || s.hasLink()) {
		// The rules are unchanged and have merely been signed again. Keep the newer signature;
		// there is nothing new to enforce or commit.
		s.current.Store(next)
		return nil
	}

	if !sameContent && source == fromCentre {
		s.config.Log.Info("the primary mirror's rules are in force", "index", next.Index, "policy", next.rules.Policy.Version,
			"removals", len(next.rules.Removals), "blocks", len(next.rules.Blocks))
	}
	// Newly received rules must be committed. On a site without a [Link], rules found in the
	// catalog were imported from a bundle. The node that imported them finishes the commit, so
	// nothing is pending here.
	pending := source == fromCentre || s.hasLink()
	s.enforce(next, pending)
	return nil
}

// enforce replaces this node's current rules. If pending is true, Run will commit them.
// The caller must hold s.mu.
func (s *Site) enforce(next *signedRules, pending bool) {
	s.current.Store(next)
	s.pending.Store(pending)
	s.changes.Add(1)

	pins := advisory.Pins{Digests: next.rules.Feeds, VulnDB: next.rules.VulnDB}
	if l := s.link.Load(); l != nil {
		pins.Open = l.OpenFeed
		if l.Changed != nil {
			l.Changed(next.rules)
		}
	}
	s.config.Feeds.Pin(pins)
	s.wake.Notify()
}

// PutFeed stores the advisory feed with the given hex SHA-256. The error matches
// [io/fs.ErrNotExist] if the current rules do not refer to that feed.
func (s *Site) PutFeed(ctx context.Context, digest string, body io.Reader) error {
	return s.config.Feeds.Put(ctx, digest, body)
}

const (
	// reconcilePause is how long Run pauses after comparing the catalog with the centre's rules.
	// Run repeats the comparison when the catalog's change counter advances. Evicting a zip also
	// advances that counter, so without the pause an edge would compare after every eviction.
	reconcilePause = 200 * time.Millisecond
	// retryAfter is the pause after a failed commit.
	retryAfter = 2 * time.Second
	// flushTimeout is how long a node tries to commit pending rules during shutdown.
	flushTimeout = 2 * time.Second
)

// Run commits pending rules, and loads rules committed by other nodes, until ctx is done.
func (s *Site) Run(ctx context.Context) {
	defer s.flush(ctx)

	replica := s.config.Replica
	firstRun := true
	var lastEpoch uint64 // the catalog's change counter at the last successful comparison
	for ctx.Err() == nil {
		changed := replica.Wake()
		epoch := replica.Sites.Epoch()
		if firstRun || epoch != lastEpoch || s.pending.Load() {
			if err := s.reconcile(ctx); err != nil {
				task.Sleep(ctx, retryAfter)
				continue
			}

			firstRun = false
			lastEpoch = epoch
			if s.current.Load() != nil {
				task.Sleep(ctx, reconcilePause)
			}
		}

		select {
		case <-changed:
		case <-s.wake:
		case <-ctx.Done():
		}
	}
}

// flush commits pending rules during shutdown, even though ctx is already cancelled. Otherwise they
// would be missing if the centre is unreachable at the next start.
func (s *Site) flush(ctx context.Context) {
	if !s.pending.Load() {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	if err := s.commit(ctx); err != nil {
		s.config.Log.Warn("after its next start, this node may lack the newest rules until it gets them again",
			"err", err)
	}
}

// reconcile performs one iteration of Run. It loads any rules that other nodes have committed, and
// then updates the catalog to match the current rules if necessary.
func (s *Site) reconcile(ctx context.Context) error {
	_, err := s.load(ctx)
	mustCommit := s.current.Load() != nil && (s.pending.Load() || s.hasLink())
	if err == nil && mustCommit {
		err = s.commit(ctx)
	}

	if err == nil || ctx.Err() != nil {
		s.lastErr.Store(nil)
		return err
	}

	// Log only the first of a series of failures.
	if previous := s.lastErr.Swap(&err); previous == nil {
		s.config.Log.Error("the primary mirror's rules cannot be read from or written to the catalog", "err", err)
	}
	return err
}

// Problems adds a problem if the centre's rules cannot be enforced or committed. The messages never
// contain module paths.
func (s *Site) Problems(l *problem.List) {
	if err := s.CheckProtocol(); err != nil {
		l.Add(problem.Rules, fmt.Sprintf("no version is served: %v", err), "")
	}
	if s.lastErr.Load() != nil && s.pending.Load() {
		l.Add(problem.Rules,
			"the primary mirror's rules are in force in this node's memory only; removed zips are not erased, and a restart can lose the rules",
			"see the node's log")
	}
}

// CheckOwnPolicy returns an error if the site may not set its own policy, because it follows a
// centre. The receiver may be nil.
func (s *Site) CheckOwnPolicy() error {
	if s.hasLink() {
		return fmt.Errorf("this mirror enforces the policy of its primary mirror; apply policies and ask for waivers there: %w",
			artifact.ErrPolicy)
	}
	return nil
}

// CheckUndo returns an error if the removal may not be undone here, because it was made by the
// centre that this site follows. The receiver may be nil.
func (s *Site) CheckUndo(r artifact.Removal) error {
	if s.hasLink() && r.By == byCentre {
		return fmt.Errorf("the primary mirror has removed %s, and this mirror enforces its policy; undo the removal there: %w",
			r.Module, artifact.ErrPolicy)
	}
	return nil
}
