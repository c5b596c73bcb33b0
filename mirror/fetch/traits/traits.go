// Package traits has one row for each kind of source: a public proxy, "direct", a private proxy, git
// and uploads. An edge and an offline mirror change all rows.
//
// The code for lists, @latest and queries reads a trait, and never asks for the kind. A new kind of
// source is a new row.
package traits

import (
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// Traits say how the source of a module behaves. Callers share them, and must not change them.
type Traits struct {
	ListTTL     time.Duration // the age at which a list or @latest is refreshed
	QueryTTL    time.Duration // how long the result of a query is cached
	NotFoundTTL time.Duration // how long a 404 is cached
	ListBudget  time.Duration // the timeout for a list or @latest
	QueryBudget time.Duration // the timeout for a query

	// CanBeAsked is false if the mirror has only its stored data.
	CanBeAsked bool
	// IsCatalog is true if the versions are uploaded to this cluster, so no other host has them.
	IsCatalog bool
	// IsRelay is true if the source is a primary mirror. That has made the waits and checks already.
	IsRelay bool
	// OmitsRetracted is true if the source is a mirror with a policy of its own. Its lists lack a version
	// that it refuses, and those that this version retracts.
	OmitsRetracted bool

	// IsPublic is true if any host may learn the module's name, and a fetch makes nothing permanent.
	IsPublic bool
	// ComputesSums is true if the hashes come from the first fetch, and not from a public database.
	ComputesSums bool

	// ServesExpired is true if a list that has just expired is served during its refresh.
	ServesExpired bool
	// ListsWait is true if a list or @latest waits for the retry window before its last response.
	ListsWait bool
	// MayLoseLists is true if a 404 or an empty list may stand for a failure behind the source.
	MayLoseLists bool
	// HasUnmarkedFaults is true if the source does not mark all its transient failures for a retry.
	HasUnmarkedFaults bool

	// HasFacts is true if a git host is behind the source, or may be; see package modfacts.
	HasFacts bool
	// TagsCanChange is true if a tag can move or vanish, and its first fetch makes it permanent.
	TagsCanChange bool
	// ListsAllTags is true if a tag that is missing from a list is deleted.
	ListsAllTags bool
	// HasHead is true if @latest is the highest tag, and the newest commit needs a query for HEAD.
	HasHead bool
	// NamesRepository is true if @latest names the repository from which a list comes.
	NamesRepository bool
	// SendsPushes is true if a webhook can expire the cached responses.
	SendsPushes bool
}

// IsServed is false for a private module that has no source here.
func (t *Traits) IsServed() bool { return t.IsPublic || t.ComputesSums }

// Config has the settings from which a [Table] is made.
type Config struct {
	Private *private.List // if nil, all modules are public
	// TakesUploads reports whether a module's versions are uploaded to this cluster. It may be nil.
	TakesUploads func(path string) bool

	IsDirect   bool // public modules come from their git hosts
	IsEdge     bool
	IsFollower bool
	IsOffline  bool

	ListTTL, NotFoundTTL time.Duration
	FirstHandTTL         time.Duration // if not zero, the ListTTL for git and uploads
	ListBudget           time.Duration
	FetchBudget          time.Duration
	PrimaryWait          time.Duration // the longest time in which a primary mirror gives up on a git host
}

// Table finds the traits of a module's source. It is safe for concurrent use.
type Table struct {
	config Config

	public, withheld, privateProxy, git, uploads, ownUploads *Traits
}

// NewTable returns the rows for a node.
func NewTable(c Config) *Table {
	proxy := Traits{
		ListTTL: c.ListTTL, QueryTTL: c.ListTTL, NotFoundTTL: c.NotFoundTTL,
		ListBudget: c.ListBudget, QueryBudget: c.FetchBudget, ServesExpired: true,
	}

	withheld := proxy
	withheld.MayLoseLists, withheld.ListsWait = true, c.IsDirect

	public := withheld
	public.IsPublic = true

	privateProxy := proxy
	privateProxy.ComputesSums, privateProxy.HasFacts = true, true

	// Developers expect "go get" to work right after a push or an upload. So a missing module or a
	// branch is cached for at most 5 s, including the time in the git source's own cache. The git source
	// itself limits the requests to its host.
	uploads := proxy
	uploads.ComputesSums, uploads.ListsWait, uploads.ServesExpired = true, true, false
	uploads.QueryTTL, uploads.NotFoundTTL = min(c.ListTTL, artifact.MirrorLag), min(c.NotFoundTTL, artifact.MirrorLag)
	if c.FirstHandTTL > 0 {
		uploads.ListTTL = c.FirstHandTTL
	}

	ownUploads := uploads
	ownUploads.IsCatalog = true

	git := uploads
	git.HasFacts, git.TagsCanChange, git.ListsAllTags = true, true, true
	git.HasHead, git.NamesRepository, git.SendsPushes, git.HasUnmarkedFaults = true, true, true, true
	if c.IsEdge { // it cannot see whether a clone is arriving, so it leaves it to its primary to give up
		git.QueryBudget = max(c.FetchBudget, c.PrimaryWait)
	}
	git.ListBudget = max(c.ListBudget, git.QueryBudget) // a list can cause a git fetch

	return &Table{
		config: c, public: c.row(public), withheld: c.row(withheld), privateProxy: c.row(privateProxy),
		git: c.row(git), uploads: c.row(uploads), ownUploads: c.row(ownUploads),
	}
}

// row adapts the traits of a kind of source to the node's role.
func (c Config) row(t Traits) *Traits {
	t.CanBeAsked, t.OmitsRetracted = !c.IsOffline, c.IsFollower
	if c.IsEdge { // the primary's lists also lack the refused versions, so only their notes show a deleted tag
		t.IsRelay, t.MayLoseLists, t.ListsAllTags = true, false, false
	}
	return &t
}

// Of returns the traits of a module's source.
func (t *Table) Of(path string) *Traits {
	switch e := t.config.Private.Of(path); {
	case e == nil || e.Public:
		return t.public
	case !e.Served:
		return t.withheld
	case e.Kind == private.FromGit:
		return t.git
	case e.Kind != private.FromUploads:
		return t.privateProxy
	case t.config.TakesUploads != nil && t.config.TakesUploads(path):
		return t.ownUploads
	}
	return t.uploads
}
