package config

import (
	"time"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config/runfile"
)

// Edge holds the settings of an edge: a node that gets its modules and access rules from another
// mirror, called the centre.
type Edge struct {
	URL     string // address of the centre
	KeepAll bool   // copy all modules in advance, and never evict them
	// Obey makes the node an edge of the mirror given with --follow. As with KeepAll, the node
	// keeps a full copy of that mirror.
	Obey          bool
	TokenFile     string
	OfflineTokens Period // how long the edge accepts clients' tokens while the centre is unreachable
}

// edgePeerListen is the listen address of an edge's internal port, which is used only by commands
// on the same machine.
const edgePeerListen = "localhost:0"

// minEdgeCache is the smallest --cache-size of an edge, in bytes. A smaller cache could not hold
// the zips of a typical build, so the operator has probably mistyped the unit.
const minEdgeCache = 1e6

func (c *Edge) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.URL, "edge", "",
		"run as an edge of the mirror at this `URL`, with --cache-size or --keep-all; see modmirror edge")
	fs.BoolVar(&c.KeepAll, "keep-all", false, "as an edge, copy all modules of the primary mirror in advance, and keep them")
	fs.BoolVar(&c.Obey, "obey", false, "with --follow URL, the same as --edge URL --keep-all")
	fs.StringVar(&c.TokenFile, "edge-token-file", "",
		"`file` with the token from modmirror token add --edge; read again when it changes")
	c.OfflineTokens = Period(24 * time.Hour)
	fs.Var(&c.OfflineTokens, "offline-tokens",
		"how long known tokens and new OIDC tokens work at an edge while its primary mirror is unreachable; 0: not at all")
}

// KeepsAll reports whether the node is an edge that keeps a full copy of the central mirror.
func (c *Node) KeepsAll() bool { return c.Edge.KeepAll || c.Edge.Obey }

// IsCache reports whether the node is an edge that keeps only recently used zips.
func (c *Node) IsCache() bool { return c.Edge.URL != "" && !c.KeepsAll() }

// Centre returns the URL of an edge's central mirror, and the name of the flag that sets it. The
// URL is empty if the node is not an edge.
func (c *Node) Centre() (url, flag string) {
	if c.Edge.Obey {
		return c.Follow.URL, "--follow"
	}
	return c.Edge.URL, "--edge"
}

// PeerAddress returns the listen address of the internal port.
func (c *Node) PeerAddress() string {
	if c.IsCache() && c.Cluster.PeerListen == "" {
		return edgePeerListen
	}
	return c.Cluster.PeerAddress()
}

// conflict describes a setting that is not allowed on an edge.
type conflict struct {
	isSet bool
	flag  string
	why   string // completes the sentence "an edge ..." in the error message
}

func (c *Node) validateEdge() error {
	centre, _ := c.Centre()
	switch {
	case c.Edge.Obey && c.Edge.URL != "":
		return Errorf("--obey and --edge: an edge always enforces the policy of its primary mirror; remove --obey")
	case c.Edge.URL != "" && c.Follow.URL != "":
		return Errorf("--follow: an edge fetches from its primary mirror only; to copy all its modules in advance, use --keep-all")
	case c.Edge.KeepAll && centre == "":
		return Errorf("--keep-all needs --edge, with the URL of the primary mirror")
	case c.Edge.Obey && centre == "":
		return Errorf("--obey needs --follow, with the URL of the primary mirror")
	case centre == "" && c.Edge.TokenFile != "":
		return Errorf("--edge-token-file needs --edge, or --follow with --obey; without them this node would not enforce the policy of a primary mirror")
	case centre == "":
		return nil
	case c.Edge.TokenFile == "":
		return Errorf("a token from the primary mirror is needed: run modmirror token add NAME --edge there, " +
			"and name its file with --edge-token-file")
	case c.IsCache() && c.Bucket.CacheSize < minEdgeCache:
		return Errorf("--cache-size: an edge needs a limit for its zips, such as 20GB; for a full copy, use --keep-all")
	}

	conflicts := c.centreConflicts()
	if c.IsCache() {
		conflicts = append(conflicts, c.cacheConflicts()...)
	}
	for _, s := range conflicts {
		if s.isSet {
			return Errorf("%s: an edge %s, so it cannot have this setting", s.flag, s.why)
		}
	}
	return nil
}

// centreConflicts lists the settings that are not allowed on an edge because its centre controls
// them.
func (c *Node) centreConflicts() []conflict {
	const source = "fetches from its primary mirror only"
	return []conflict{
		{isSet: c.Upstream != "", flag: "--upstream", why: source},
		{isSet: c.UpstreamLogin.Token != "", flag: "--upstream-token-file", why: source},
		{isSet: c.UpstreamLogin.Password != "", flag: "--upstream-password-file", why: source},
		{isSet: c.Offline, flag: "--offline", why: source},
		{isSet: c.Cluster.NoUpstream, flag: "--no-upstream", why: source},
		{isSet: len(c.Private) > 0, flag: "--private", why: "gets the private entries from its primary mirror"},
		{isSet: len(c.Access.OIDC) > 0, flag: "--oidc", why: "checks credentials with its primary mirror"},
		{isSet: c.Access.WebhookSecret != "", flag: "--webhook-secret-file", why: "leaves webhooks to its primary mirror"},
		{
			isSet: len(c.OwnSumDB.KeyFiles) > 0,
			flag:  "--own-sumdb-key-file",
			why:   "serves the checksum database of its primary mirror, without a key",
		},
		{isSet: c.Malware.Off, flag: "--no-malware-blocks", why: "enforces the blocks of its primary mirror"},
	}
}

// cacheConflicts lists the additional settings that are not allowed if the edge is only a cache.
func (c *Node) cacheConflicts() []conflict {
	const notClustered = "without --keep-all is not a member of a cluster"
	cluster := &c.Cluster
	return []conflict{
		{isSet: c.Bucket.URL != "", flag: "--bucket", why: "needs no backup"},
		{isSet: c.Retention.MaxSize > 0, flag: "--max-size", why: "has --cache-size instead"},
		{isSet: cluster.Expect > 0, flag: "--bootstrap-expect", why: notClustered},
		{isSet: len(cluster.Join) > 0, flag: "--join", why: notClustered},
		{
			isSet: cluster.TokenFile != "",
			flag:  "--cluster-token-file",
			why:   notClustered + ", and must not have its token",
		},
		{isSet: !cluster.TLS.IsZero(), flag: "--peer-cert", why: notClustered + " (for HTTPS, see --listen-cert)"},
		{isSet: cluster.Advertise != "", flag: "--advertise", why: notClustered},
		{isSet: cluster.Role != RoleVoter, flag: "--role", why: notClustered},
		{
			isSet: !runfile.IsLoopback(c.PeerAddress()),
			flag:  "--peer-listen",
			why:   "opens only its client port to other machines",
		},
	}
}
