package receive

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store/gate"
	"modmirror/replicate/peer"
	"modmirror/sumdb"
)

// node is the [destination] for a running mirror.
type node struct{ conn *client.Conn }

const (
	tileBatchSize = 256
	feedTimeout   = 15 * time.Minute
)

// call sends a request to a node, and retries after temporary errors.
func call[Q, R any](ctx context.Context, n *node, e api.Endpoint[Q, R], request Q) (R, error) {
	return client.Retry(ctx, n.conn.Host, n.conn, e, request)
}

// postToEach sends a request to each node in turn, and returns the nodes that accepted it. It
// modifies nodes in place.
func postToEach[Q, R any](ctx context.Context, nodes []*node, e api.Endpoint[Q, R], request Q) []*node {
	return slices.DeleteFunc(nodes, func(n *node) bool {
		_, err := call(ctx, n, e, request)
		return err != nil
	})
}

func (n *node) state(ctx context.Context) (bundle.ImportState, error) {
	return call(ctx, n, bundle.StartImport, api.None{})
}

func (n *node) record(ctx context.Context, p bundle.Part) error {
	st, err := n.state(ctx)
	if err != nil || slices.Contains(st.Parts, p) {
		return err
	}
	_, err = call(ctx, n, bundle.RecordImport, bundle.ImportRecord(client.Actor(), p))
	return err
}

func (n *node) importList(ctx context.Context, l bundle.Listing) error {
	_, err := call(ctx, n, bundle.ImportList, l)
	return err
}

// importRules sends the rules and advisory feeds to the node. It also sends them to the other
// nodes, which would otherwise keep serving refused versions until they next copy the feeds. A node
// that is unreachable now catches up at that time.
func (n *node) importRules(ctx context.Context, p *part, offer bundle.RuleOffer) (string, error) {
	a, err := call(ctx, n, bundle.ImportRules, offer)
	p.reportLagging(a.Confirmation)
	switch {
	case err != nil:
		return "", err
	case a.Older:
		return rulesOlder, nil
	case len(p.feeds) == 0:
		return rulesAdopted, nil
	}

	others := postToEach(ctx, n.others(ctx), bundle.ImportRules, offer)
	for _, feed := range p.feeds {
		if err := n.importFeed(ctx, p.bundle, feed); err != nil {
			p.reportProblem(kindOf(err), feed.Name(), err.Error())
			continue
		}
		others = slices.DeleteFunc(others, func(o *node) bool { return o.importFeed(ctx, p.bundle, feed) != nil })
	}
	return rulesAdopted, nil
}

func (n *node) importRefusals(ctx context.Context, p *part, offer bundle.RefusalsOffer) error {
	confirmation, err := call(ctx, n, bundle.ImportRefusals, offer)
	p.reportLagging(confirmation)
	return err
}

func (n *node) importFeed(ctx context.Context, b *bundle.Bundle, feed bundle.Place) error {
	path := bundle.ImportFeed.URL(bundle.FeedQuery{Digest: feed.Digest.String()})
	return n.conn.Host.Do(ctx, path, func(ctx context.Context) error {
		body, _, err := b.Open(feed)
		if err != nil {
			return err
		}

		ctx, cancel := stall.WithBudget(ctx, feedTimeout)
		defer cancel()
		resp, err := n.conn.Send(ctx, peer.Request{Method: http.MethodPost, Path: path, Body: stall.Reporting(ctx, body)})
		switch {
		case errors.Is(err, bundle.ErrAltered):
			// The transport wraps errors from reading the request body. Unwrap this one, because
			// the fault is in the bundle and not in the connection.
			return bundle.ErrAltered
		case err == nil:
			_, err = client.ReadAnswer(resp)
		}
		return err
	})
}

// importProofs first sends the bundle's tree head, with the tiles that prove it consistent with the
// mirror's tree. Then it sends all tiles in batches.
func (n *node) importProofs(ctx context.Context, p *part, database string) error {
	st, err := n.state(ctx)
	if err != nil {
		return err
	}

	head, err := p.bundle.ReadFile(bundle.Place{Role: bundle.Head, Database: database})
	if err != nil {
		return err
	}
	tree, err := tlog.ParseTree(head) // the node checks the signature
	if err != nil || tree.N > artifact.MaxTreeSize {
		return fmt.Errorf("its tree head is malformed: %w", artifact.ErrVerification)
	}

	mirrorTreeSize := st.Trees[database]
	connecting := slices.Concat(sumdb.EdgeTiles(tree.N), sumdb.PathTiles(tree.N, mirrorTreeSize-1))
	first, _ := p.readTiles(database, connecting) // the loop below reports unreadable tiles
	first.Head = head
	a, err := call(ctx, n, bundle.ImportTiles, first)
	if err != nil {
		return err
	}
	if a.Gap {
		p.reportProblem(Gap, database,
			fmt.Sprintf("the bundle does not connect to this mirror's tree; export it again with --inner-tree %d",
				mirrorTreeSize))
	}

	others := n.others(ctx)
	if !a.Gap {
		// If this tree was committed with fewer signatures, each node needs the bundle's note.
		others = postToEach(ctx, others, bundle.ImportTiles, bundle.TileOffer{Database: database, Head: head})
	}

	for batch := range slices.Chunk(p.tiles[database], tileBatchSize) {
		offer, readErrs := p.readTiles(database, batch)
		for _, err := range readErrs {
			p.reportProblem(kindOf(err), database, err.Error())
		}
		if _, err := call(ctx, n, bundle.ImportTiles, offer); err != nil {
			return err
		}
		others = postToEach(ctx, others, bundle.ImportTiles, offer)
	}
	return nil
}

// others returns clients for the other running nodes of the cluster, so that the import can send
// them tiles and rules too. These clients do not retry failed requests, because each node can pull
// the tiles for committed records from its peers. Sending tiles directly only matters for a bundle
// that is imported out of order.
func (n *node) others(ctx context.Context) (all []*node) {
	view, _ := api.ShowCluster.Call(ctx, n.conn, api.None{}) // an error leaves view empty
	for _, m := range view.Nodes {
		if m.Alive && m.ID != n.conn.Node.ID {
			conn := &client.Conn{Link: n.conn.Link, Node: peer.Member{ID: m.ID, Address: m.Address}}
			all = append(all, &node{conn: conn})
		}
	}
	return all
}

// readTiles reads tiles from the bundle into a request for the node. It skips unreadable tiles and
// returns their errors.
func (p *part) readTiles(database string, tiles []tlog.Tile) (offer bundle.TileOffer, readErrs []error) {
	offer = bundle.TileOffer{Database: database, Tiles: map[string][]byte{}}
	for _, t := range tiles {
		if data, err := p.bundle.ReadFile(bundle.Place{Role: bundle.Tile, Database: database, Tile: t}); err != nil {
			readErrs = append(readErrs, err)
		} else {
			offer.Tiles[t.Path()] = data
		}
	}
	return offer, readErrs
}

func (n *node) target(p *part) importer.Target {
	return target{Remote: importer.NewRemote(n.conn, p.Jobs), part: p}
}

// target wraps [importer.Remote] so that each public version is sent together with its checksum
// database record.
type target struct {
	*importer.Remote
	part *part
}

func (t target) Prepare(context.Context, module.Version) error { return nil }

func (t target) State(ctx context.Context, mv module.Version) (api.ImportState, error) {
	s, err := t.Remote.State(ctx, mv)
	switch {
	case t.part.isPrivate(mv):
		return s, err
	case importer.IsRefused(err):
		// The mirror may accept the go.mod of a refused version, so carry on. Import will report
		// the refusal.
		return api.ImportState{}, nil
	case s.Private:
		return s, fmt.Errorf("it is private in this mirror, and public in the bundle: %w", artifact.ErrPolicy)
	}

	// An earlier import without the exporter's key skipped the info. If it can be added now, treat
	// the go.mod as missing so that the version is sent again.
	s.Mod = s.Mod && (s.Info || !t.part.hasInfo(mv))
	return s, err
}

func (t target) Import(ctx context.Context, o gate.Offer) error {
	database := t.part.database(o.Module)
	if err := t.part.err(); err != nil {
		return err
	}
	if database == "" {
		return t.Remote.Import(ctx, o)
	}

	lookup, err := t.part.lookup(database, o.Module)
	if err != nil {
		return err
	}

	err = t.ImportProven(ctx, o, database, lookup)
	if errors.Is(err, artifact.ErrPolicy) && o.Zip != nil && o.Mod != nil {
		// The policy refuses the zip, so try to import the other files. Either way, the original
		// error is the one to report.
		_ = t.ImportProven(ctx, gate.Offer{Module: o.Module, Info: o.Info, Mod: o.Mod}, database, lookup)
	}
	if errors.Is(err, artifact.ErrUnrecorded) {
		return &importer.KindError{
			Kind:   Gap,
			Reason: "the tiles do not connect its record to this mirror's tree; export it again",
		}
	}
	return err
}
