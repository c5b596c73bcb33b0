package receive

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/bundle"
	"modmirror/cmd/internal/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/rules"
)

// part is the import of one file.
type part struct {
	*run
	file   string
	bundle *bundle.Bundle
	signed bool // the operator's key has signed the list of contents

	versions []module.Version
	proofs   map[module.Version]string // the checksum database of each public version
	lists    []string                  // module paths
	feeds    []bundle.Place
	infos    int
}

func newPart(r *run, file string, b *bundle.Bundle) *part {
	p := &part{run: r, file: file, bundle: b, signed: r.key != nil, proofs: map[module.Version]string{}}
	seen := map[module.Version]bool{} // a list has no version
	for place := range b.Places {
		switch mv := place.Module; place.Role {
		case bundle.Lookup:
			p.proofs[mv] = place.Database
		case bundle.Feed:
			p.feeds = append(p.feeds, place)
		case bundle.List, bundle.Latest:
			if !seen[mv] {
				seen[mv], p.lists = true, append(p.lists, mv.Path)
			}
		case bundle.Artifact:
			if !seen[mv] {
				seen[mv], p.versions = true, append(p.versions, mv)
			}
			if place.Kind == artifact.Info {
				p.infos++
			}
		}
	}
	return p
}

func (p *part) importAll(ctx context.Context) error {
	if cut := p.bundle.Cut; cut != nil {
		p.problem(importer.Incomplete, p.file, fmt.Sprintf("the archive is cut short or damaged (%v)", cut))
	}
	if !p.signed {
		p.reportUnsigned()
	} else if err := p.importRules(ctx); err != nil {
		return fmt.Errorf("rules: %w", err)
	}
	for _, db := range p.bundle.Databases {
		if err := p.to.takeProofs(ctx, p, db.Name); err != nil {
			return fmt.Errorf("proofs of %s: %w", db.Name, err)
		}
	}
	report, err := importer.Run(ctx, importer.Config{Source: versions{p}, Target: p.to.target(p), Sums: p.pins(), Jobs: p.Jobs,
		Problem: p.count, Progress: func(done int) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.Progress(done, len(p.versions))
		}})
	if p.report.add(report); err != nil || !p.signed {
		return err
	}
	return p.importLists(ctx)
}

// reportUnsigned names the files that are left out without a key. Each private version is named later.
func (p *part) reportUnsigned() {
	var all []string
	for _, c := range []struct {
		n    int
		noun string
	}{{p.infos, ".info file"}, {len(p.lists), "version list"}, {len(p.feeds), "advisory feed"}} {
		if c.n > 0 {
			all = append(all, artifact.Count(c.n, c.noun))
		}
	}
	if p.bundle.Lists(bundle.Place{Role: bundle.Rules}) {
		all = append(all, "the rules")
	}
	if len(all) > 0 {
		p.problem(Unsigned, p.file, "left out without the exporter's key: "+strings.Join(all, ", "))
	}
}

func (p *part) importRules(ctx context.Context) (err error) {
	if !p.bundle.Lists(bundle.Place{Role: bundle.Rules}) {
		return nil
	}
	body, errBody := p.bundle.ReadFile(bundle.Place{Role: bundle.Rules})
	signed, errSigned := p.bundle.ReadFile(bundle.Place{Role: bundle.RulesSignature})
	if err := errors.Join(errBody, errSigned); err != nil {
		p.problem(kindOf(err), "rules", err.Error())
		return nil
	}
	st, err := rules.Open(signed, p.key, rules.KindRules)
	if err == nil {
		err = st.Check(body)
	}
	if err == nil {
		p.report.Rules, err = p.to.takeRules(ctx, p, ruleOffer{Key: p.Key, Signed: signed, Body: body})
	}
	return err
}

func (p *part) importLists(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(p.Jobs)
	var done atomic.Int32
	for _, path := range p.lists {
		g.Go(func() error {
			err := p.importList(ctx, path)
			switch {
			case err == nil:
				done.Add(1)
			case ctx.Err() != nil, errors.Is(err, artifact.ErrUnavailable):
				return err
			default:
				p.problem(kindOf(err), path, err.Error())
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
	return p.to.takeList(ctx, listing{path, list, latest, p.bundle.Created})
}
