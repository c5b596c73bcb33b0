package sites

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
)

// Bundles arrive in any order, and an undone removal leaves no row that an older bundle could be
// compared with. So a site stores a receipt for each [rules.Refusals] that it has committed.

// A receipt says that the site has a centre's refusals of a certain time, for the public modules and
// for those that match Private. It is stored as a fact of an audit entry, in JSON.
type receipt struct {
	Author  string    `json:"author"` // see [bundleAuthor]
	Issued  time.Time `json:"issued"`
	Private []string  `json:"private,omitempty"`
}

func (s *Site) storeReceipt(ctx context.Context, r receipt) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	facts, err := s.config.Replica.Catalog.Facts(ctx, catalog.ActionImport)
	if err != nil {
		return err
	}
	if slices.Contains(facts.Addresses, string(text)) { // each part of a bundle has the same refusals
		return nil
	}

	entry := catalog.Audit{Actor: r.Author, Action: catalog.ActionImport,
		Reason: "the removals and malware blocks of " + r.Issued.UTC().Format(time.RFC3339Nano)}
	return s.config.Replica.Proposer.AuditWith(ctx, entry, catalog.Facts{Addresses: []string{string(text)}})
}

// withoutSuperseded restricts a set of the given author and time to the modules that no later
// receipt covers.
func (s *Site) withoutSuperseded(ctx context.Context, set refusalSet, author string,
	issued time.Time) (refusalSet, error) {
	facts, err := s.config.Replica.Catalog.Facts(ctx, catalog.ActionImport)
	if err != nil {
		return set, err
	}

	var patterns []string
	hasLater := false
	for _, text := range facts.Addresses {
		var r receipt
		if err := json.Unmarshal([]byte(text), &r); err != nil {
			return set, fmt.Errorf("receipt of a bundle: %w", err)
		}

		// One export with a wrong clock must not keep all later removals out.
		isFuture := r.Issued.After(time.Now().Add(maxSkew))
		if r.Author == author && r.Issued.After(issued) && !isFuture {
			hasLater = true
			patterns = append(patterns, r.Private...)
		}
	}
	if !hasLater {
		return set, nil
	}

	isSuperseded := coverage(patterns, s.config.IsPrivate)
	keepCurrent := func(all []rules.Refusal) []rules.Refusal {
		return slices.DeleteFunc(slices.Clone(all), func(r rules.Refusal) bool { return isSuperseded(r.Module) })
	}
	return refusalSet{
		removals: keepCurrent(set.removals),
		blocks:   keepCurrent(set.blocks),
		author:   set.author,
		governs: func(modulePath, by string, at time.Time) bool {
			return set.governs(modulePath, by, at) && !isSuperseded(modulePath)
		},
	}, nil
}
