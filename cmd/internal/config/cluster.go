package config

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/textfile"
	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// The values of --role.
const (
	// RoleVoter makes the node eligible to become a Raft voter.
	RoleVoter = "voter"
	// RoleReplica makes the node replicate all data without ever voting.
	RoleReplica = "replica"
)

// Values for --on-quorum-loss, which selects what a node does when it has verified an artifact but
// cannot commit it because there is no quorum.
const (
	// LossPassThrough serves the artifact, marked as uncommitted, and commits it later.
	LossPassThrough = "passthrough"
	// LossFail fails the request with status 503.
	LossFail = "fail"
)

var raftProfiles = []string{replicate.ProfileAuto, replicate.ProfileLAN, replicate.ProfileWAN}

// Cluster holds the cluster settings. All nodes of a zone can share the same values, and the
// operator does not have to edit them once the cluster has formed.
type Cluster struct {
	// Expect is the number of nodes that create the cluster together. If it is 0 and Join is empty,
	// the node runs alone.
	Expect int
	// Join lists the addresses of other nodes, in the form host:port, dns:host:port or srv:name.
	Join       []string
	TokenFile  string
	NodeName   string // defaults to a prefix of the node's id
	PeerListen string // see PeerAddress for the default
	Advertise  string // detected automatically if empty
	Zone       string
	Role       string
	Voters     int
	// Profile selects the Raft timeouts. It is one of raftProfiles.
	Profile    string
	Priority   int // the voter with the highest priority becomes the leader
	TLS        runfile.TLSFiles
	OnLoss     string // behaviour without a quorum: LossPassThrough or LossFail
	PullLimit  Rate
	NoUpstream bool
	// AsyncCommit serves new public versions before their commit.
	AsyncCommit bool

	WANLimit    Bandwidth
	WANSchedule Schedule

	Setup Setup // has no flag; see [SetupOf]
}

const maxPriority = 1000

// These are the defaults for --peer-listen. A node without cluster settings listens on loopback, so
// only nodes on the same machine can join it.
const (
	standalonePeerListen = DefaultPeer
	ClusterPeerListen    = ":3001"
)

func (c *Cluster) flags(fs *pflag.FlagSet) {
	fs.IntVar(&c.Expect, "bootstrap-expect", 0,
		"`1|3|5`: create a cluster when this many new nodes have found each other; ignored by a node that has a cluster")
	fs.StringSliceVar(&c.Join, "join", nil, "`addresses` of other nodes: HOST:PORT, dns:NAME:PORT or srv:NAME")
	fs.StringVar(&c.TokenFile, "cluster-token-file", "",
		"`file` with the cluster token that all nodes share; see modmirror cluster token")

	fs.StringVar(&c.NodeName, "node-id", "", "`name` of this node (default: the start of its random id)")
	fs.StringVar(&c.PeerListen, "peer-listen", "",
		"`address` of the internal port (default "+standalonePeerListen+", in a cluster "+ClusterPeerListen+")")
	fs.StringVar(&c.Advertise, "advertise", "",
		"`address` at which other nodes reach the internal port (default: detected)")
	fs.IntVar(&c.Voters, "voters", 3, "`1|3|5`: number of voters that the cluster grows to")

	fs.StringVar(&c.TLS.CA, "peer-ca", "",
		"PEM `file` with the CA of the internal port, in place of a cluster token; for HTTPS see --listen-cert")
	fs.StringVar(&c.TLS.Cert, "peer-cert", "",
		"PEM `file` with this node's certificate for the internal port; reloaded when it changes")
	fs.StringVar(&c.TLS.Key, "peer-key", "", "PEM `file` with the private key for --peer-cert")

	fs.StringVar(&c.OnLoss, "on-quorum-loss", LossPassThrough,
		"`passthrough|fail`: without a quorum, serve new versions verified but uncommitted, or return 503")
	fs.Var(&c.PullLimit, "pull-limit",
		"`bytes` per second to copy from other nodes in the background, such as 20MB (default: no limit)")
	Group(fs, "Zones", c.zoneFlags)
}

func (c *Cluster) zoneFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Zone, "zone", "", "`name` of this node's datacenter or failure zone")
	fs.StringVar(&c.Role, "role", RoleVoter, "`voter|replica`: a replica stores and serves everything, but never votes")
	fs.IntVar(&c.Priority, "leader-priority", 0,
		"prefer the voter with the highest `number` as leader, -1000 to 1000 (default 0)")
	fs.StringVar(&c.Profile, "raft-profile", replicate.ProfileAuto,
		"`auto|lan|wan`: Raft timeouts; auto is the same as lan, and wan waits five times as long")
	fs.BoolVar(&c.NoUpstream, "no-upstream", false, "this node has no upstream access; other nodes fetch for it")
	fs.BoolVar(&c.AsyncCommit, "async-commit", false,
		"serve a new public version once it is verified and on this node's disk, and commit it in the background")
	fs.Var(&c.WANLimit, "wan-limit",
		"`bandwidth` for background copies from other zones and the bucket, such as 20MB or 200mbit per second (default: no limit)")
	fs.Var(&c.WANSchedule, "wan-schedule",
		"daily `windows` that override --wan-limit, such as 22:00-06:00=unlimited,12:00-13:00@Europe/Berlin=50mbit")
}

// Clustered reports whether any setting refers to other nodes.
func (c *Cluster) Clustered() bool {
	hasPeers := c.Expect > 0 || len(c.Join) > 0
	hasCredentials := c.TokenFile != "" || !c.TLS.IsZero()
	hasAddress := c.PeerListen != "" || c.Advertise != ""
	return hasPeers || hasCredentials || hasAddress
}

// IgnoreEmptyToken unsets --cluster-token-file if the file is empty. The systemd unit always sets
// that flag, and passes an empty file when no token is installed. An empty file is an error if the
// node needs a token, that is, if it has cluster settings but no certificates.
func (c *Cluster) IgnoreEmptyToken() error {
	if b, err := textfile.Read(c.TokenFile, textfile.MaxSize); err != nil || len(bytes.TrimSpace(b)) > 0 {
		// An unreadable file is reported later, when the node needs the token.
		return nil
	}

	withoutToken := *c
	withoutToken.TokenFile = ""
	if withoutToken.Clustered() && c.TLS.IsZero() {
		return Errorf("--cluster-token-file %s: the file is empty, but a cluster needs a token; copy it from another node, or create one with `modmirror cluster token --new` (systemd: save it as %s)",
			c.TokenFile, SystemUnit.TokenFile)
	}
	*c = withoutToken
	return nil
}

// PeerAddress returns the listen address of the internal port.
func (c *Cluster) PeerAddress() string {
	switch {
	case c.PeerListen != "":
		return c.PeerListen
	case c.Clustered():
		return ClusterPeerListen
	}
	return standalonePeerListen
}

var validName = LazyRegexp(`^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$`)

func (c *Cluster) validate() error {
	for flag, name := range map[string]string{"--node-id": c.NodeName, "--zone": c.Zone} {
		if name != "" && (len(name) > 63 || !validName().MatchString(name)) {
			return Errorf("%s %q: want at most 63 letters, digits, dots, dashes and underscores", flag, name)
		}
	}

	switch {
	case !slices.Contains([]int{0, 1, 3, 5}, c.Expect):
		return Errorf("--bootstrap-expect %d: want 1, 3 or 5: an even number survives no more failures than one fewer",
			c.Expect)
	case c.Expect > 1 && len(c.Join) == 0:
		return Errorf("--bootstrap-expect %d: set --join to the addresses of the other nodes", c.Expect)
	case c.Voters != 1 && c.Voters != 3 && c.Voters != 5:
		return Errorf("--voters %d: want 1, 3 or 5", c.Voters)
	case c.Priority < -maxPriority || c.Priority > maxPriority:
		return Errorf("--leader-priority %d: want a number from %d to %d", c.Priority, -maxPriority, maxPriority)
	case !slices.Contains(raftProfiles, c.Profile):
		return Errorf("--raft-profile %q: want %s", c.Profile, strings.Join(raftProfiles, ", "))
	case c.Role != RoleVoter && c.Role != RoleReplica:
		return Errorf("--role %q: want %s or %s", c.Role, RoleVoter, RoleReplica)
	case c.Role == RoleReplica && c.Expect > 0:
		return Errorf("--role replica: a replica cannot create a cluster; remove --bootstrap-expect")
	case c.NoUpstream && !c.Clustered():
		return Errorf("--no-upstream: no other node can fetch for this one; set --join, or --offline to serve stored modules only")
	case c.OnLoss != LossPassThrough && c.OnLoss != LossFail:
		return Errorf("--on-quorum-loss %q: want %s or %s", c.OnLoss, LossPassThrough, LossFail)
	case c.AsyncCommit && c.OnLoss == LossFail:
		return Errorf("--async-commit serves uncommitted versions, which --on-quorum-loss fail forbids; remove --async-commit")
	case c.AsyncCommit && c.NoUpstream:
		return Errorf("--async-commit needs upstream access, which --no-upstream rules out; remove --async-commit")
	}

	if _, err := peer.ParseSeeds(c.Join); err != nil {
		return Errorf("%v", err)
	}
	_, port, err := net.SplitHostPort(c.PeerAddress())
	if err != nil {
		return Errorf("--peer-listen: %v; want host:port", err)
	}
	if _, err := net.LookupPort("tcp", port); err != nil {
		return Errorf("--peer-listen %s: %q is not a port", c.PeerAddress(), port)
	}

	if err := c.validateCredentials(); err != nil {
		return err
	}
	if c.Advertise == "" {
		return nil
	}
	if host, _, err := net.SplitHostPort(c.Advertise); err != nil || host == "" {
		return Errorf("--advertise %q: want host:port, as other nodes can reach it", c.Advertise)
	}
	return nil
}

// validateCredentials checks the credentials for the internal port. A cluster token or certificates
// are required if the node joins a cluster, or if other machines can reach the port.
func (c *Cluster) validateCredentials() error {
	certs := c.TLS
	isComplete := certs.CA != "" && certs.Cert != "" && certs.Key != ""
	if !certs.IsZero() && !isComplete {
		return Errorf("--peer-ca, --peer-cert and --peer-key must be set together; %s", NotForHTTPS)
	}
	if !certs.IsZero() && c.TokenFile != "" {
		return Errorf("--cluster-token-file and --peer-cert: set one or the other, not both; %s", NotForHTTPS)
	}

	if c.TokenFile != "" || !certs.IsZero() {
		return nil
	}
	if len(c.Join) > 0 {
		return Errorf("--join needs the cluster token: set --cluster-token-file (`modmirror cluster token` prints the token on a running node)")
	}
	if !runfile.IsLoopback(c.PeerAddress()) {
		return Errorf("--peer-listen %s is reachable from other machines and needs a cluster token: create one with `modmirror cluster token --new > cluster-token`, copy it to every node, and set --cluster-token-file (or --peer-ca, --peer-cert and --peer-key for certificates of your own)",
			c.PeerAddress())
	}
	return nil
}

// WANLimitAt returns the limit for background copies between zones, in bytes per second. It returns
// 0 if there is no limit at the given time.
func (c Cluster) WANLimitAt(now time.Time) int64 {
	return c.WANSchedule.At(now, int64(c.WANLimit))
}

// EnsureToken creates a cluster token in file, unless the file exists. Two processes that call it
// at once get the same token.
func EnsureToken(file string) error {
	err := disk.Create(file, func(tmp string) error {
		return os.WriteFile(tmp, []byte(peer.NewToken().String()+"\n"), 0o600)
	})
	if err != nil {
		return fmt.Errorf("make a cluster token: %w", err)
	}
	return nil
}

// NotForHTTPS is a hint that is appended to errors about --peer-ca, --peer-cert and --peer-key.
const NotForHTTPS = "--peer-cert is for the internal port between nodes; " +
	"for HTTPS, set --listen-cert and --listen-key"
