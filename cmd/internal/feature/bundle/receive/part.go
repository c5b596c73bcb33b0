package receive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/mirror/remote/rules"
)

// part holds the state for importing one bundle file.
type part struct {
	*run
	file   string
	bundle *bundle.Bundle
	// signed is true if the bundle's CONTENTS file was verified with the exporter key that the
	// operator supplied.
	signed bool

	// tiles lists the tiles of each checksum database, with parents before their children.
	tiles map[string][]tlog.Tile
	feeds []bundle.Place

	// The names table has a key PATH for each version list, and PATH@VERSION for each version. For
	// a public version, the value is the name of its checksum database.
	names *bundle.Table
	// These fields count the versions, version lists and .info files in the bundle.
	versionCount, listCount, infoCount int
}

// newPart prepares b for import. It indexes the bundle's versions and version lists in names, which
// must be empty.
func newPart(r *run, file string, b *bundle.Bundle, names *bundle.Table) *part {
	p := &part{run: r, file: file, bundle: b, signed: r.key != nil, tiles: map[string][]tlog.Tile{}, names: names}
	for place := range b.Places {
		switch place.Role {
		case bundle.Tile:
			p.tiles[place.Database] = append(p.tiles[place.Database], place.Tile)
		case bundle.Feed:
			p.feeds = append(p.feeds, place)
		case bundle.List, bundle.Latest, bundle.Artifact:
			p.addName(place.Module)
		}
		if place.Role == bundle.Artifact && place.Kind == artifact.Info {
			p.infoCount++
		}
	}

	for _, tiles := range p.tiles {
		slices.SortFunc(tiles, func(a, b tlog.Tile) int { return cmp.Or(b.L-a.L, cmp.Compare(a.N, b.N)) })
	}
	return p
}

// addName adds mv to p.names, the index of the bundle's contents. An empty mv.Version stands for
// the module's version list.
func (p *part) addName(mv module.Version) {
	if _, seen := p.names.Get(mv.String()); seen {
		return
	}
	if mv.Version == "" {
		p.names.Put(mv.Path, nil)
		p.listCount++
		return
	}

	var database string
	for _, db := range p.bundle.Databases {
		if p.bundle.Lists(bundle.Place{Role: bundle.Lookup, Database: db.Name, Module: mv}) {
			database = db.Name
		}
	}
	p.names.Put(mv.String(), []byte(database))
	p.versionCount++
}

// allNames yields every entry of p.names. An entry with an empty Version stands for a module's
// version list.
func (p *part) allNames(yield func(module.Version) bool) {
	for name := range p.names.Range(0, p.names.End()) {
		path, version, _ := strings.Cut(name, "@")
		if !yield(module.Version{Path: path, Version: version}) {
			return
		}
	}
}

// err returns the first I/O error of the temporary tables that index the bundle. After such an
// error, [part.database] may find no checksum database for a public version, which then appears to
// be private.
func (p *part) err() error { return cmp.Or(p.bundle.Err(), p.names.Err()) }

func (p *part) importAll(ctx context.Context) error {
	if cut := p.bundle.DamageErr; cut != nil {
		p.reportProblem(importer.Incomplete, p.file, fmt.Sprintf("the archive is truncated or damaged (%v)", cut))
	}

	if !p.signed {
		p.reportUnsigned()
	} else if err := p.importRules(ctx); err != nil {
		return fmt.Errorf("rules: %w", err)
	}
	for _, db := range p.bundle.Databases {
		if err := p.dest.importProofs(ctx, p, db.Name); err != nil {
			return fmt.Errorf("proofs of %s: %w", db.Name, err)
		}
	}

	report, err := importer.Run(ctx, importer.Config{
		Source:  versionSource{p},
		Target:  p.dest.target(p),
		Sums:    p.expectedSums(),
		Jobs:    p.Jobs,
		Problem: p.addProblem,
		Progress: func(done int) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.Progress(done, p.versionCount)
		},
	})
	p.report.add(report)
	if err != nil || !p.signed {
		return err
	}
	return p.importLists(ctx)
}

// reportUnsigned reports the files that are skipped because no exporter key was given. Private
// versions are reported individually later.
func (p *part) reportUnsigned() {
	var all []string
	add := func(n int, noun string) {
		if n > 0 {
			all = append(all, units.Count(n, noun))
		}
	}

	add(p.infoCount, ".info file")
	add(p.listCount, "version list")
	add(len(p.feeds), "advisory feed")
	if p.bundle.Lists(bundle.Place{Role: bundle.Rules}) {
		all = append(all, "the rules")
	}
	if refusals, ok := p.readRefusals(); ok && !refusals.IsEmpty() {
		all = append(all, "the removals and malware blocks")
	}

	if len(all) > 0 {
		p.reportProblem(Unsigned, p.file, "left out without the exporter's key: "+strings.Join(all, ", "))
	}
}

func (p *part) importRules(ctx context.Context) (err error) {
	if !p.bundle.Lists(bundle.Place{Role: bundle.Rules}) {
		return p.importRefusals(ctx)
	}

	body, bodyErr := p.bundle.ReadFile(bundle.Place{Role: bundle.Rules})
	signed, signatureErr := p.bundle.ReadFile(bundle.Place{Role: bundle.RulesSignature})
	if err := errors.Join(bodyErr, signatureErr); err != nil {
		p.reportProblem(kindOf(err), "rules", err.Error())
		return nil
	}

	st, err := rules.Open(signed, p.key, rules.KindRules)
	if err != nil {
		return err
	}
	if err := st.Check(body); err != nil {
		return err
	}
	p.report.Rules, err = p.dest.importRules(ctx, p, bundle.RuleOffer{Key: p.Key, Signed: signed, Body: body})
	return err
}

func (p *part) importRefusals(ctx context.Context) error {
	refusals, ok := p.readRefusals()
	if !ok {
		return nil
	}

	p.report.Removals, p.report.Blocks = len(refusals.Removals), len(refusals.Blocks)
	return p.dest.importRefusals(ctx, p, bundle.RefusalsOffer{Key: p.Key, Refusals: refusals})
}

// readRefusals returns the removals and malware blocks of a bundle without rules, and whether it has
// them. It reports a damaged file as a problem.
func (p *part) readRefusals() (r rules.Refusals, ok bool) {
	place := bundle.Place{Role: bundle.Refusals}
	if !p.bundle.Lists(place) { // a bundle with rules, or one of 0.10.0 or older
		return r, false
	}

	body, err := p.bundle.ReadFile(place)
	if err == nil {
		err = json.Unmarshal(body, &r)
	}
	if err != nil {
		p.reportProblem(kindOf(err), "removals and malware blocks", err.Error())
	}
	return r, err == nil
}

func (p *part) importLists(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(p.Jobs)
	var done atomic.Int32
	for mv := range p.allNames {
		if mv.Version != "" {
			continue
		}

		g.Go(func() error {
			err := p.importList(ctx, mv.Path)
			switch {
			case err == nil:
				done.Add(1)
			case ctx.Err() != nil, errors.Is(err, artifact.ErrUnavailable):
				return err
			default:
				p.reportProblem(kindOf(err), mv.Path, err.Error())
			}
			return nil
		})
	}

	err := g.Wait()
	p.report.Lists += int(done.Load())
	return err
}

func (p *part) importList(ctx context.Context, path string) error {
	read := func(role bundle.Role) ([]byte, error) {
		place := bundle.Place{Role: role, Module: module.Version{Path: path}}
		if !p.bundle.Lists(place) {
			return nil, nil
		}
		return p.bundle.ReadFile(place)
	}

	list, err := read(bundle.List)
	if err != nil {
		return err
	}
	latest, err := read(bundle.Latest)
	if err != nil {
		return err
	}
	return p.dest.importList(ctx, bundle.Listing{Path: path, List: list, Latest: latest, At: p.bundle.Created})
}
