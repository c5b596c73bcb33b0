package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api/edges"
	"modmirror/cmd/internal/config"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/catalog"
)

// LedgerConfig configures a [Ledger]. Only Recorder is required.
type LedgerConfig struct {
	Recorder *Recorder
	// Mirror checks access to individual private versions. If it is nil, anyone who may read a
	// module path sees all of its versions. Offline nodes must set it.
	Mirror *mirror.Mirror
	// Catalog is used to find a version's aliases, such as a tag for the same commit. If it is nil,
	// aliases are ignored.
	Catalog Catalog
	Private *private.List
	Blocks  *Blocks
	Edges   *edges.Server
}

// Ledger handles queries about which clients downloaded which versions, and which advisories affect
// those versions.
//
// A query is sent to all nodes, and the result lists any that did not respond. On the client port,
// a query requires a token, and covers only public modules and the private ones that the token may
// read.
type Ledger struct {
	*Recorder

	mirror  *mirror.Mirror
	catalog Catalog
	entries *private.List
	blocks  *Blocks
	edges   *edges.Server
	// answers limits concurrent responses to non-admins. A slot is held until the response has been
	// sent.
	answers task.Semaphore
}

// NewLedger returns a Ledger.
func NewLedger(c LedgerConfig) *Ledger {
	return &Ledger{Recorder: c.Recorder, mirror: c.Mirror, catalog: c.Catalog, entries: c.Private,
		blocks: c.Blocks, edges: c.Edges, answers: make(task.Semaphore, 2)}
}

// hasBlocks reports whether malware blocks are switched on.
func (s *Ledger) hasBlocks() bool { return s.blocks != nil && !s.blocks.config.Off }

// blockAdvisory is a synthetic advisory that represents malware blocks in the output of "modmirror
// affected".
var blockAdvisory = &advisory.Advisory{ID: policy.BlockRule,
	Summary: "the upstream has blocked this version as malware", Malicious: true}

// blockedVersions returns the set of versions that are blocked as malware, normalized with
// [names.Key].
func (s *Ledger) blockedVersions(ctx context.Context) (map[module.Version]bool, error) {
	if !s.hasBlocks() {
		return nil, nil
	}

	all, err := s.blocks.All(ctx)
	blocked := map[module.Version]bool{}
	for _, b := range all {
		blocked[names.Key(b.Module)] = true
	}
	return blocked, err
}

// advisoriesOf returns the advisories about a version, including blockAdvisory if it is blocked.
func (s *Ledger) advisoriesOf(m module.Version, blocked map[module.Version]bool) []*advisory.Advisory {
	all := s.Feeds.MatchAll(m.Path, m.Version)
	if blocked[names.Key(m)] {
		return append([]*advisory.Advisory{blockAdvisory}, all...)
	}
	return all
}

// URL paths for ledger queries. They are the same on the client port and the internal port.
const (
	WhoPath      = "/v1/who"
	AffectedPath = "/v1/affected"
)

// Affected is the response body of [AffectedPath].
type Affected struct {
	ledger.Answer
	Versions   map[string][]string           `json:"versions"`   // ids of advisories, by module@version
	Advisories map[string]*advisory.Advisory `json:"advisories"` // by id
	// Selected is the advisory ID that the query asked about, if any. Older releases omit it.
	Selected string `json:"selected,omitempty"`
}

var errBusy = fmt.Errorf("too many queries of the ledger are running; try again: %w", artifact.ErrUnavailable)

// Serve serves [Ledger.Query] on the client port. If it returns an error, it has not written a
// response.
func (s *Ledger) Serve(w http.ResponseWriter, r *http.Request) error {
	reader, err := s.config.Access.Reader(r)
	if err != nil {
		return err
	}

	if !reader.Admin {
		// Limit concurrent responses, because a client that stops reading pins up to 30 MB of
		// memory.
		waiting, cancel := context.WithTimeout(r.Context(), 2*nodeTimeout)
		defer cancel()
		leave, err := s.answers.Take(waiting)
		if err != nil {
			return errBusy
		}
		defer leave()
	}

	a, err := s.Query(Request{r, reader})
	if err != nil {
		return err
	}

	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Type", "application/json")
	// A write error needs no handling, because the client will detect the truncated JSON.
	_ = json.NewEncoder(w).Encode(a)
	return nil
}

// Page runs the query for the /who web page. If the request has no module pattern, it only checks
// the token.
func (s *Ledger) Page(r *http.Request) (ledger.Answer, error) {
	reader, err := s.config.Access.Reader(r)
	if err != nil {
		return ledger.Answer{}, err
	}
	q, err := queryOf(r)
	if err != nil || q.Match == "" {
		return ledger.Answer{}, err
	}
	return s.whoFor(r.Context(), reader, q, nil)
}

func queryOf(r *http.Request) (ledger.Query, error) {
	client, err := ledger.ParseClient(r.FormValue("client"))
	q := ledger.Query{Match: strings.TrimSpace(r.FormValue("q")), Client: client,
		Kind: ledger.Kind(r.FormValue("kind"))}
	if err != nil {
		return q, badRequest(err)
	}

	var since config.Period
	if err := since.Set(cmp.Or(r.FormValue("since"), "0")); err != nil {
		return q, fmt.Errorf("since: %v: %w", err, artifact.ErrBadRequest)
	}
	if since > 0 {
		q.Since = time.Now().Add(-time.Duration(since))
	}
	return q, nil
}

// Query handles [WhoPath] and [AffectedPath]. It returns only what the caller is allowed to see.
func (s *Ledger) Query(r Request) (any, error) {
	q, err := queryOf(r.Request)
	if err != nil {
		return nil, err
	}

	if r.URL.Path == WhoPath && q.Kind == ledger.Wanted {
		return s.stillWanted(r.Context(), r.Caller, q)
	}
	if r.URL.Path == WhoPath {
		return s.whoFor(r.Context(), r.Caller, q, nil)
	}

	malicious, err := strconv.ParseBool(cmp.Or(r.FormValue("malicious"), "0"))
	if err != nil {
		return nil, fmt.Errorf("malicious: want 1 or 0: %w", artifact.ErrBadRequest)
	}
	return s.affected(r.Context(), r.Caller, q, malicious)
}

func (s *Ledger) shows(ctx context.Context, reader *auth.Reader, m module.Version) bool {
	if reader.Admin || slices.Contains(reader.Read, "*") || !s.config.Private(m.Path) {
		return true
	}
	return reader.MayRead(m.Path) && (s.mirror == nil || s.mirror.Guard().Shows(ctx, m, reader.MayRead))
}

// whoFor returns the ledger rows that match q and that the reader may see. Admins see all rows,
// since they could grant themselves any right. The optional keep filter is called with each version
// and all of its aliases.
func (s *Ledger) whoFor(ctx context.Context, reader *auth.Reader, q ledger.Query,
	keep func(module.Version, []module.Version) bool) (ledger.Answer, error) {
	selector, err := q.Selector()
	if err != nil {
		return ledger.Answer{}, badRequest(err)
	}

	found := search{ledger: s, selector: selector, reader: reader,
		paths: map[string]bool{}, origins: map[string]map[string]Origin{}, tags: map[module.Version][]module.Version{}}
	q.Match = ""
	a, err := s.who(ctx, q, func(m module.Version) bool {
		return s.shows(ctx, reader, m) && found.selects(ctx, m) && (keep == nil || keep(m, found.namesOf(ctx, m)))
	}, s.edges)

	a.Warnings = append(a.Warnings, found.warnings()...)
	if kept := time.Duration(s.config.Keep); kept > 0 && !q.Since.IsZero() && time.Since(q.Since) > kept+time.Minute {
		a.Warnings = append(a.Warnings,
			fmt.Sprintf("rows older than %s are gone (--ledger-keep)", s.config.Keep.String()))
	}
	if reader.Admin {
		return a, err
	}

	rows := a.Rows[:0]
	for _, r := range a.Rows {
		// Hide other clients' JWT subjects from non-admins, because they often name a private
		// repository.
		_, err := netip.ParseAddr(r.Client)
		isOtherSubject := err != nil && r.Client != reader.Name && !catalog.IsHolder(r.Client)
		if isOtherSubject {
			if q.Client != "" {
				// The query filters by client, so even a redacted row would confirm that the caller
				// had guessed the JWT subject.
				continue
			}
			r.Client = "(OIDC)"
		}
		rows = append(rows, r)
	}
	return ledger.Merge(ledger.Answer{Rows: rows, Warnings: a.Warnings}), err
}

func (s *Ledger) affected(ctx context.Context, reader *auth.Reader, q ledger.Query,
	malicious bool) (a Affected, err error) {
	feeds := s.Feeds.Status()
	blocked, err := s.blockedVersions(ctx)
	if err != nil {
		return a, err
	}

	if ledger.IsAdvisoryID(q.Match) {
		a.Selected, q.Match = q.Match, ""
	}
	if blockAdvisory.Has(a.Selected) {
		feeds = nil // errors of the feeds do not matter to this query
	}

	found := map[module.Version][]*advisory.Advisory{}
	// used collects the downloaded versions by module, in order to warn about any that the advisory
	// may fail to match.
	used := map[string][]string{}
	q.Kind = ledger.Fetched
	a.Answer, err = s.whoFor(ctx, reader, q, func(m module.Version, spellings []module.Version) bool {
		if a.Selected != "" && reader.Admin { // admins only, because a warning names the module
			path := names.Canonical(m.Path)
			used[path] = append(used[path], m.Version)
		}
		for _, name := range spellings {
			for _, adv := range s.advisoriesOf(name, blocked) {
				isNew := !slices.ContainsFunc(found[m], func(o *advisory.Advisory) bool { return o.ID == adv.ID })
				isSelected := a.Selected == "" || adv.Has(a.Selected)
				isWantedKind := adv.Malicious || !malicious
				if isNew && isSelected && isWantedKind {
					found[m] = append(found[m], adv)
				}
			}
		}
		return len(found[m]) > 0
	})
	if err == nil {
		err = s.checkFeedsCover(&a, feeds, malicious)
	}

	if len(used) > 0 {
		for _, d := range s.Feeds.Doubts(used) {
			if d.Advisory.Has(a.Selected) {
				a.Warnings = append(a.Warnings, d.Text+"; ask for it with modmirror who")
			}
		}
	}

	a.Versions, a.Advisories = map[string][]string{}, map[string]*advisory.Advisory{}
	for _, r := range a.Rows {
		m := module.Version{Path: r.Module, Version: r.Version}
		for _, adv := range found[m] {
			a.Versions[m.String()] = append(a.Versions[m.String()], adv.ID)
			a.Advisories[adv.ID] = adv
		}
		delete(found, m)
	}

	for _, f := range feeds {
		if f.Advisories > 0 && f.Error == "" {
			continue
		}
		warning := "an advisory feed is missing or out of date"
		if reader.Admin {
			warning += ": " + f.Source + ": " + cmp.Or(f.Error, "not fetched yet")
		}
		a.Warnings = append(a.Warnings, warning)
	}
	return a, err
}

// checkFeedsCover returns an error, or adds a warning, if the feeds cannot answer the query.
func (s *Ledger) checkFeedsCover(a *Affected, feeds []advisory.Status, malicious bool) error {
	switch onlyBlocks := blockAdvisory.Has(a.Selected); {
	case onlyBlocks && !s.hasBlocks():
		return errBlocksOff
	case onlyBlocks:
		return nil
	case len(feeds) == 0 && len(a.Rows) == 0:
		// Without any feed, an empty result would wrongly suggest that nothing is affected.
		return fmt.Errorf("no advisory feed is configured; add an advisories rule to the policy, or set --vulndb: %w",
			artifact.ErrPolicy)
	}

	if a.Selected == "" {
		foundNoMalware := malicious && len(a.Rows) == 0
		if foundNoMalware && len(feeds) > 0 && !s.Feeds.MarksMalware() {
			a.Warnings = append(a.Warnings, "no advisory feed marks any module as malicious; add a feed that does to the policy")
		}
		return nil
	}

	known, partial := s.Feeds.Lookup(a.Selected)
	if partial {
		a.Warnings = append(a.Warnings, a.Selected+" has versions that cannot be compared; ask for its module with modmirror who")
	}

	switch {
	case len(a.Rows) > 0:
	case len(known) == 0 && slices.ContainsFunc(feeds, func(f advisory.Status) bool { return f.Advisories == 0 }):
		return fmt.Errorf("an advisory feed is not loaded, and no other has %.80s; see modmirror policy show: %w",
			a.Selected, artifact.ErrUnavailable)
	case len(known) == 0:
		return fmt.Errorf("no feed of this mirror has the advisory %.80s, or it is withdrawn; ask for its module with modmirror who: %w",
			a.Selected, artifact.ErrBadRequest)
	case malicious && !slices.ContainsFunc(known, func(adv *advisory.Advisory) bool { return adv.Malicious }):
		return fmt.Errorf("%s is not about malware; ask without --malicious: %w", a.Selected, artifact.ErrBadRequest)
	}
	return nil
}
