package receive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/remote/rules"
	"modmirror/mirror/store/gate"
	"modmirror/sumdb"
)

// checker is the destination of a dry run. It verifies a bundle as an empty mirror would.
type checker struct {
	databases []sumdb.Spec
	heads     map[string]*sumdb.Checker // the current part's tree heads, by database name

	lacksSecond map[string]bool // whether the last tree head lacks the second signature, by database name
}

// tileCacheSize is the size in bytes of the cache for tiles, which many records share.
const tileCacheSize = 4 << 20

func (c *checker) state(context.Context) (bundle.ImportState, error) {
	var st bundle.ImportState
	for _, db := range c.databases {
		if c.lacksSecond[db.Name] {
			st.LackSecondSignature = append(st.LackSecondSignature, db.Name)
		}
	}
	return st, nil
}

func (c *checker) record(context.Context, bundle.Part) error        { return nil }
func (c *checker) importList(context.Context, bundle.Listing) error { return nil }

func (c *checker) importRules(_ context.Context, p *part, offer bundle.RuleOffer) (string, error) {
	all, err := rules.Decode(offer.Body)
	if err != nil {
		return "", err
	}
	if err := all.CheckProtocol(); err != nil {
		return "", err
	}

	for _, feed := range p.feeds {
		r, _, err := p.bundle.Open(feed)
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			p.reportProblem(kindOf(err), feed.Name(), err.Error())
		}
	}
	return rulesValid, nil
}

func (c *checker) importRefusals(context.Context, *part, bundle.RefusalsOffer) error { return nil }

func (c *checker) importProofs(_ context.Context, p *part, database string) error {
	i := slices.IndexFunc(c.databases, func(s sumdb.Spec) bool { return s.Name == database })
	if i < 0 {
		return errors.New("its key is unknown; name it with --sumdb")
	}
	head, err := p.bundle.ReadFile(bundle.Place{Role: bundle.Head, Database: database})
	if err != nil {
		return err
	}

	for batch := range slices.Chunk(p.tiles[database], tileBatchSize) {
		_, readErrs := p.readTiles(database, batch)
		for _, err := range readErrs {
			p.reportProblem(kindOf(err), database, err.Error())
		}
	}

	cache := lru.New[tlog.Tile, []byte](tileCacheSize)
	read := func(t tlog.Tile) ([]byte, error) {
		if data, ok := cache.Get(t); ok {
			return data, nil
		}
		data, err := p.bundle.ReadFile(bundle.Place{Role: bundle.Tile, Database: database, Tile: t})
		if err == nil {
			const noExpiry = 0
			cache.Put(t, data, int64(cap(data)), noExpiry)
		}
		return data, err
	}

	if c.heads == nil {
		c.heads = map[string]*sumdb.Checker{}
		c.lacksSecond = map[string]bool{}
	}
	c.lacksSecond[database] = sumdb.LacksSecondSignature(c.databases[i].Key, head)
	c.heads[database], err = sumdb.NewChecker(c.databases[i].Key, head, read)
	return err
}

func (c *checker) target(p *part) importer.Target { return checkedPart{checker: c, part: p} }

// checkedPart is the [importer.Target] for a dry run. It verifies only public versions, because
// package importer has already checked the private ones.
type checkedPart struct {
	*checker
	part *part
}

func (c checkedPart) Prepare(context.Context, module.Version) error { return nil }

func (c checkedPart) State(_ context.Context, mv module.Version) (api.ImportState, error) {
	return api.ImportState{Private: c.part.isPrivate(mv)}, nil
}

func (c checkedPart) Import(ctx context.Context, o gate.Offer) error {
	mv := o.Module
	database := c.part.database(mv)
	if database == "" {
		return c.part.err()
	}

	lookup, err := c.part.lookup(database, mv)
	if err != nil {
		return err
	}
	r, err := c.heads[database].Record(mv, lookup)
	if err != nil {
		return withKind(err)
	}

	zipSum, modSum, err := r.Sums(mv)
	if err != nil {
		return err
	}
	if got := artifact.ModSum(o.Mod); got != modSum {
		return mismatch("go.mod", got, modSum, r)
	}
	if o.Zip == nil {
		return nil
	}

	// The type assertions are safe, because o.Zip always comes from files.OpenZip.
	file, _, _ := o.Zip.(*io.SectionReader).Outer()
	sums, err := artifact.CheckZip(ctx, file.(artifact.ZipFile), o.ZipSize, mv)
	if err == nil && sums.H1 != zipSum {
		err = mismatch("zip", sums.H1, zipSum, r)
	}
	return err
}

func mismatch(file, got, want string, r artifact.Record) error {
	return fmt.Errorf("the %s has %s, and %s has %s: %w", file, got, r.Database, want, artifact.ErrVerification)
}
