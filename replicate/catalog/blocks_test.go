package catalog

import (
	"maps"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

func blocking(mv module.Version, lift bool) BlockCommand {
	b := artifact.Block{Module: mv, Time: time.Unix(1e9, 0).UTC(), Source: "https://proxy.example.com", Reason: "malicious"}
	return BlockCommand{b, lift}
}

func (m retentionMachine) wantBlocks(want ...artifact.Block) {
	m.tb.Helper()
	if got, err := m.catalog.Blocks().All(m.tb.Context()); err != nil || !slices.Equal(got, want) {
		m.tb.Fatalf("blocks = %v, %v, want %v", got, err, want)
	}
}

func (m retentionMachine) wantAudit(want ...string) {
	m.tb.Helper()
	all, err := m.catalog.SearchAudits(m.tb.Context(), AuditFilter{})
	var got []string
	for _, a := range all {
		got = append(got, a.Action)
	}
	if err != nil || !slices.Equal(got, want) {
		m.tb.Fatalf("audit = %q, %v, want %q", got, err, want)
	}
}

func TestBlockAndLift(t *testing.T) {
	m := newRetentionMachine(t)
	stored, other := blocking(m.mv, false), blocking(module.Version{Path: "example.com/n", Version: "v1.0.0"}, false)
	m.want(nil, PublishCommand{m.p}, LevelCommand{signedLevel, "N"})
	m.want(ErrInvalid, stored)
	m.wantBlocks()

	m.want(nil, LevelCommand{blockLevel, "N"})
	epoch, again := m.catalog.Blocks().Epoch(), stored
	again.Reason = "other words"
	m.want(nil, stored, again, other)
	stored.Stored = true
	m.wantBlocks(stored.Block, other.Block)
	if m.catalog.Blocks().Epoch() == epoch {
		t.Error("the epoch did not rise, so caches still serve the version")
	}
	m.want(nil, m.dropOf(m.mv)) // clients may still have the dropped zip
	m.wantBlocks(stored.Block, other.Block)

	m.want(nil, blocking(m.mv, true), blocking(m.mv, true), blocking(other.Module, true))
	m.wantBlocks()
	m.wantAudit("block", "lift block")
}

func TestMalformedBlock(t *testing.T) {
	m := newRetentionMachine(t)
	private := m.db.AddModule("corp.example.com/p", "v1.0.0", "module corp.example.com/p\n").Private()
	m.want(nil, LevelCommand{blockLevel, "N"}, LoggedCommand{private})
	for _, spoil := range []func(*BlockCommand){
		func(c *BlockCommand) { c.Module = private.Manifest.Module },
		func(c *BlockCommand) { c.Module.Version = "" },
		func(c *BlockCommand) { c.Module.Version = "master" },
		func(c *BlockCommand) { c.Module.Path = "" },
		func(c *BlockCommand) { c.Reason = "two\nlines" },
		func(c *BlockCommand) { c.Source = "" },
	} {
		c := blocking(m.mv, false)
		spoil(&c)
		m.want(ErrInvalid, c)
	}
	m.wantBlocks()
}

func TestFetchedVersions(t *testing.T) {
	m := newRetentionMachine(t)
	private := m.db.AddModule("corp.example.com/p", "v1.0.0", "module corp.example.com/p\n").Private()
	m.want(nil, PublishCommand{m.p}, LoggedCommand{private})
	m.want(nil, m.dropOf(m.mv))
	for path, want := range map[string][]module.Version{
		"": {private.Manifest.Module, m.mv}, m.mv.Path: {m.mv}, "corp.example.com/p": {private.Manifest.Module},
		"example.com": nil, "a.example.com/m": nil,
	} {
		var got []module.Version
		for f, err := range m.catalog.Blocks().Fetched(t.Context(), path) {
			if err != nil {
				t.Fatal(err)
			}
			if want := f.Module != m.mv; f.Private != want {
				t.Errorf("%s: Private = %v, want %v", f.Module, f.Private, want)
			}
			got = append(got, f.Module)
		}
		if !slices.Equal(got, want) {
			t.Errorf("Fetched(%q) = %v, want %v", path, got, want)
		}
	}
}

func TestOwnership(t *testing.T) {
	m := newRetentionMachine(t)
	private := m.db.AddModule(m.mv.Path, "v1.0.1", "module example.com/m\n").Private()
	m.want(nil, PublishCommand{m.p}, LoggedCommand{private})
	decide := func(o artifact.Ownership, versions ...string) OwnershipCommand {
		return OwnershipCommand{Path: m.mv.Path, Versions: versions, Ownership: o, Time: time.Unix(1e9, 0).UTC(), By: "root"}
	}
	want := func(o artifact.Ownership) {
		t.Helper()
		got, err := m.catalog.PublicVersions(t.Context(), m.mv.Path)
		if err != nil || !maps.Equal(got, map[string]artifact.Ownership{"v1.0.0": o}) {
			t.Fatalf("PublicVersions() = %v, %v, want v1.0.0 %v", got, err, o)
		}
	}
	m.want(ErrInvalid, decide(artifact.Adopted, "v1.0.0"))
	want(artifact.Undecided)

	m.want(nil, LevelCommand{blockLevel, "N"})
	m.want(artifact.ErrPolicy, decide(artifact.Adopted), decide(artifact.Undecided, "v1.0.0"), decide(3, "v1.0.0"),
		decide(artifact.Adopted, "v1.0.0", "v1.0.1"), decide(artifact.Adopted, "v1.0.0", "v1.0.2"))
	want(artifact.Undecided)
	for _, o := range []artifact.Ownership{artifact.Disowned, artifact.Adopted} {
		m.want(nil, decide(o, "v1.0.0"))
		want(o)
	}
	m.wantAudit("disown", "adopt")
}
