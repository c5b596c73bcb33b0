package server

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/server/account"
	"modmirror/mirror"
	"modmirror/mirror/web/stored"
	"modmirror/replicate/peer"
)

// accounts serves a node's sign-in and account pages, and provides the callbacks that they need.
type accounts struct {
	*account.Pages
	n *Node
}

func (n *Node) openAccounts() *accounts {
	a := &accounts{n: n}
	a.Pages = account.New(account.Config{
		Site:      n.website.site,
		Access:    n.rules.access,
		People:    n.rules.personalTokens,
		Providers: n.rules.issuers.providers,
		Proxies:   n.config.Access.Proxies(),
		Setup:     a.setup,
		Ask:       a.askPeers,
		Programs:  account.Programs{Dir: n.config.ProgramDir},
	})
	return a
}

const (
	// signInTimeout limits sign-in requests to peers. It allows time for a peer to commit a new
	// token.
	signInTimeout   = 12 * time.Second
	maxSignInPacket = 256 << 10
)

var peerSignIn = api.Post[account.PeerMessage, json.RawMessage]("/v1/signin", api.ClusterToken, maxSignInPacket)

// askPeers sends m to all other nodes at once, and returns any one of their answers other than JSON
// null. If there is none, it returns the errors of the nodes that failed. It implements
// [account.Config.Ask].
func (a *accounts) askPeers(ctx context.Context, m account.PeerMessage) (json.RawMessage, error) {
	body, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, signInTimeout)
	defer cancel()

	others := a.n.members.Others()
	answers := make([]json.RawMessage, len(others))
	errs := make([]error, len(others))
	var g sync.WaitGroup
	for i, other := range others {
		g.Go(func() {
			q := peer.Request{Node: other.ID, Addr: other.Address, Method: peerSignIn.Method, Path: peerSignIn.Path}
			b, err := a.n.membership.link.Call(ctx, q, body, maxSignInPacket)
			errs[i] = err
			if err == nil && strings.TrimSpace(string(b)) != "null" {
				answers[i] = b
				// One answer is enough, so stop waiting for the other nodes, which may be down.
				cancel()
			}
		})
	}
	g.Wait()

	if i := slices.IndexFunc(answers, func(b json.RawMessage) bool { return b != nil }); i >= 0 {
		return answers[i], nil
	}
	return nil, errors.Join(errs...)
}

func (a *accounts) answerPeer(r api.Request, m account.PeerMessage) (json.RawMessage, error) {
	return a.AnswerPeer(r.Context(), m)
}

// setup returns the client settings that modmirror login applies. It does not choose a module for
// the test download; serveSetup adds that as the Check field.
func (a *accounts) setup(r *http.Request) api.Setup {
	return api.Setup{
		GOSUMDB: a.n.gosumdb(r.Context()),
		Private: append([]string{}, a.n.privateModules.Served()...),
		SignIn:  len(a.n.rules.issuers.providers()) > 0,
	}
}

// serveSetup answers GET /v1/setup.
func (a *accounts) serveSetup(w http.ResponseWriter, r *http.Request) error {
	// Reject an invalid token. Otherwise modmirror login would take the reduced settings for
	// anonymous clients to be the complete ones.
	reader, err := a.n.rules.access.Reader(r)
	anonymous := err != nil
	if anonymous && r.Header.Get("Authorization") != "" {
		return err
	}
	if anonymous && a.n.config.Access.RequireLogin {
		return mirror.SendJSON(w, r, api.Setup{Private: []string{}, SignIn: len(a.n.rules.issuers.providers()) > 0})
	}

	setup := a.setup(r)

	// Prefer a private module for the download check, because it also proves that the token works.
	var patterns []string
	if !anonymous {
		setup.Served = a.n.privateModules.WhollyServed(reader.Read)
		readable := reader.Read[:min(len(reader.Read), maxSampledPatterns)]
		private := setup.Private[:min(len(setup.Private), maxSampledPatterns)]
		patterns = slices.Concat(readable, private)
	}

	// The empty pattern at the end is the fallback: it selects from all modules.
	for _, pattern := range append(patterns, "") {
		prefix := literalPrefix(pattern)
		startsWithWildcard := prefix == "" && pattern != ""
		if setup.Check == "" && !startsWithWildcard {
			setup.Check = a.smallModule(r, prefix)
		}
	}

	return mirror.SendJSON(w, r, setup)
}

// literalPrefix returns the part of a glob pattern before its first special character.
func literalPrefix(pattern string) string {
	if i := strings.IndexAny(pattern, `*?[\`); i >= 0 {
		return pattern[:i]
	}
	return pattern
}

// These constants limit the search for a module that a client can download to test its setup.
const (
	maxSampledPatterns = 8  // from each list of patterns
	maxSampledModules  = 20 // for each pattern
	maxTestZipSize     = 16 << 20
)

// smallModule picks a version for the client's test download. It samples a few stored modules with
// the given path prefix, and returns the smallest one that the client may download, or "" if there
// is none.
func (a *accounts) smallModule(r *http.Request, prefix string) (found string) {
	const (
		firstPage   = ""
		onlyWithZip = true
	)
	smallest := int64(maxTestZipSize)

	// The error can be ignored: if no module is found, the client skips its test download.
	paths, _ := a.n.replica.Catalog.Modules(r.Context(), prefix, firstPage, maxSampledModules)
	for _, path := range paths {
		held, _ := a.n.website.stored.Versions(r, path, onlyWithZip) // empty if the client may not read the module
		if len(held) == 0 {
			continue
		}

		mv := module.Version{Path: path, Version: slices.MaxFunc(held, stored.Compare)}
		s, err := a.n.website.stored.Status(r, mv)
		servesZip := err == nil && s.Refusal == nil && !s.Zip.IsZero()
		if servesZip && s.Zip.Size < smallest {
			found = mv.String()
			smallest = s.Zip.Size
		}
	}
	return found
}
