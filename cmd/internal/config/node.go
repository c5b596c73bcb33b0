package config

import (
	"cmp"
	"net"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/upstream"
)

// Node holds the settings of "modmirror serve". All fields except Build and Origin are set by
// flags.
type Node struct {
	Build Build
	// Origin records where the settings came from. If it is nil, they cannot be reloaded.
	Origin *Origin

	Listen      string
	ListenCert  string
	ListenKey   string
	PathPrefix  []string
	ProgramDir  string
	DataDir     string
	Upstream    string
	SumDB       []string
	Private     Private
	Offline     bool
	NoLookAhead bool
	ListTTL     time.Duration
	NotFoundTTL time.Duration
	LowDisk     Threshold
	ExitOnFault bool
	DrainDelay  time.Duration
	DrainTime   time.Duration
	ScrubEvery  time.Duration
	ScrubLimit  Rate
	LogFormat   string
	LogLevel    string
	Garbage     Garbage
	Retention   Retention
	AccessLog   AccessLog
	OTLP        OTLP
	Limits      Limits
	Cluster     Cluster
	Follow      Follow
	Edge        Edge
	Access      Access
	Malware     Malware
	Ledger      Ledger
	OwnSumDB    OwnSumDB
	Bucket      Bucket

	UncompressedSize Size
	UpstreamLogin    upstream.LoginFiles
}

// Flags declares c's settings on fs, with their defaults.
func (c *Node) Flags(fs *pflag.FlagSet) {
	Group(fs, "Common", c.commonFlags)
	Group(fs, "Clients", c.clientFlags)
	Group(fs, "Login at the upstream", c.upstreamLoginFlags)
	Group(fs, "Caching", c.cacheFlags)
	Group(fs, "Cluster", c.Cluster.flags)
	Group(fs, "Following another mirror", c.Follow.flags)
	Group(fs, "Edge cache", c.Edge.flags)
	Group(fs, "Disk", c.diskFlags)
	Group(fs, "Bucket", c.Bucket.flags)
	Group(fs, "Private checksum database", c.OwnSumDB.flags)
	Group(fs, "Ledger and advisories", c.Ledger.flags)
	Group(fs, "Malware", c.Malware.flags)
	Group(fs, "Shutdown and logging", c.shutdownAndLogFlags)
	Group(fs, "Limits", c.Limits.flags)
	WrapValues(fs)
}

func (c *Node) commonFlags(fs *pflag.FlagSet) {
	FileFlag(fs)
	fs.StringVar(&c.Listen, "listen", "localhost:3000",
		"`address` of the client port; :3000 listens on all interfaces")
	fs.StringVar(&c.DataDir, "data-dir", DefaultDataDir, "`directory` for all data of this node, on a local disk")
	fs.StringVar(&c.Upstream, "upstream", "",
		"`list` of module proxies to fetch from, as in GOPROXY (default: that of the Go toolchain)")
	fs.StringSliceVar(&c.SumDB, "sumdb", []string{"sum.golang.org"},
		"checksum `databases` to verify with, as in GOSUMDB; queried in order")
	fs.Var(&c.Private, "private",
		"also refuse modules that match these `patterns`, as in GOPRIVATE; to serve private modules, use the configuration file")
	fs.BoolVar(&c.Offline, "offline", false, "serve stored modules only; contact no upstream or checksum database")
}

func (c *Node) clientFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.ListenCert, "listen-cert", "",
		"serve HTTPS with the certificate chain in this PEM `file`; reloaded when it changes")
	fs.StringVar(&c.ListenKey, "listen-key", "", "PEM `file` with the private key for --listen-cert")
	fs.StringSliceVar(&c.PathPrefix, "path-prefix", nil,
		"also serve below this URL `path`, such as /repository/go; repeatable")
	fs.StringVar(&c.ProgramDir, "program-dir", "",
		"`directory` with modmirror binaries for other platforms, named as in a release; /account offers them")
	c.Access.flags(fs)
}

func (c *Node) cacheFlags(fs *pflag.FlagSet) {
	fs.DurationVar(&c.ListTTL, "list-ttl", time.Minute,
		"how long version lists and @latest are cached; if unset, under 5s for private modules from git")
	fs.DurationVar(&c.NotFoundTTL, "not-found-ttl", 30*time.Second,
		"how long a 404 from the upstream is cached, at most 1m")
	fs.BoolVar(&c.NoLookAhead, "no-look-ahead", false,
		"do not prefetch the files that a client will probably request next")
}

func (c *Node) diskFlags(fs *pflag.FlagSet) {
	c.LowDisk = DefaultThreshold
	fs.Var(&c.LowDisk, "low-disk",
		"warn if free space is below this `size`, such as 5% or 20GB; 0: only when the disk is full")
	fs.BoolVar(&c.ExitOnFault, "exit-on-disk-fault", false,
		"exit with 1 if the disk fails, instead of serving stored modules read-only")
	fs.DurationVar(&c.ScrubEvery, "scrub-every", 720*time.Hour,
		"verify and repair all stored data once in this period; 0: only on modmirror scrub")
	c.ScrubLimit = defaultScrubLimit
	fs.Var(&c.ScrubLimit, "scrub-limit", "`bytes` per second that the background scrub may read; 0: no limit")
	c.Garbage.flags(fs)
	c.Retention.flags(fs)
	c.UncompressedSize = 10e9
	fs.Var(&c.UncompressedSize, "uncompressed-size",
		"disk space for the repacked zips of /uncompressed; 0: send the original zips there")
}

func (c *Node) shutdownAndLogFlags(fs *pflag.FlagSet) {
	fs.DurationVar(&c.DrainDelay, "drain-delay", time.Second,
		"after SIGTERM, how long /readyz returns 503 before the port closes")
	fs.DurationVar(&c.DrainTime, "drain-timeout", 30*time.Second,
		"after --drain-delay, how long running requests may take to finish")
	fs.StringVar(&c.LogFormat, "log-format", "text", "`text|json`: format of the log")
	fs.StringVar(&c.LogLevel, "log-level", "info", "`debug|info|warn|error`: lowest level that is logged")
	c.AccessLog.flags(fs)
	c.OTLP.flags(fs)
}

// Validate checks the settings, without opening anything.
func (c *Node) Validate() error {
	if err := c.OwnSumDB.validate(); err != nil {
		return err
	}
	if err := c.validateEdge(); err != nil {
		return err
	}

	if c.Listen == "" {
		return Errorf("--listen: want an address such as localhost:3000")
	}
	if (c.ListenCert == "") != (c.ListenKey == "") {
		return Errorf("--listen-cert and --listen-key must be set together")
	}
	if _, err := ParsePrefixes(c.PathPrefix); err != nil {
		return Errorf("--path-prefix: %v", err)
	}

	if c.DataDir == "" {
		return Errorf("--data-dir: a directory is needed")
	}
	arePositive := c.ListTTL > 0 && c.NotFoundTTL > 0 && c.DrainTime > 0
	if !arePositive || c.DrainDelay < 0 {
		return Errorf("--list-ttl, --not-found-ttl and --drain-timeout must be positive, --drain-delay not negative")
	}

	firstErr := cmp.Or(
		c.Retention.validate(),
		c.Malware.validate(),
		c.Ledger.validate(),
		c.Garbage.validate(),
		c.Access.validate(),
		c.Limits.validate(),
		c.Bucket.validate(c.IsCache()),
	)
	if firstErr != nil {
		return Errorf("%v", firstErr)
	}
	if err := c.OTLP.validate(); err != nil {
		return err
	}
	if c.ScrubEvery < 0 {
		return Errorf("--scrub-every must not be negative")
	}

	// With --once, a node exits when it has copied the other mirror. In a cluster only one node
	// does the copying, so the others would never exit.
	if c.Follow.Once != nil && (c.Cluster.Expect > 1 || len(c.Cluster.Join) > 0) {
		return Errorf("--once is for a mirror of one node: remove it in a cluster, and watch the progress with modmirror status")
	}

	if err := c.Cluster.validate(); err != nil {
		return err
	}
	if c.Offline && c.Cluster.NoUpstream {
		return Errorf("--offline and --no-upstream: set only one; the first fetches nothing, the second fetches through other nodes")
	}
	if err := c.Follow.validate(c.Offline, c.Cluster.NoUpstream); err != nil {
		return err
	}

	if err := c.validateUpstreamLogin(); err != nil {
		return err
	}

	if c.NotFoundTTL > time.Minute {
		return Errorf("--not-found-ttl: at most one minute")
	}
	if err := c.Private.Validate(); err != nil {
		return err
	}

	if _, err := strconv.ParseUint(c.Listen, 10, 16); err == nil {
		return Errorf("--listen %s: write :%[1]s for all interfaces, or localhost:%[1]s for this machine only", c.Listen)
	}
	_, port, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return Errorf("--listen: %v; want host:port", err)
	}
	if _, err := net.LookupPort("tcp", port); err != nil {
		return Errorf("--listen %s: %q is not a port; want host:port", c.Listen, port)
	}
	if len(c.SumDB) == 0 {
		return Errorf("--sumdb: at least one checksum database is needed: nothing is stored unverified")
	}
	return nil
}

// Check runs [Node.Validate] and the other startup checks that need no network. It may modify c, by
// unsetting a cluster token file that is empty; see [Cluster.IgnoreEmptyToken].
func (c *Node) Check() error {
	_, levelErr := ParseLevel(c.LogLevel)
	_, formatErr := LoggerAt(nil, c.LogFormat, nil)
	_, databaseErr := ParseDatabases(c.SumDB)
	return cmp.Or(c.Cluster.IgnoreEmptyToken(), c.Validate(), c.checkPorts(), levelErr, formatErr, databaseErr)
}

// Scheme returns the URL scheme of the client port.
func (c *Node) Scheme() string {
	if c.ListenCert != "" {
		return "https"
	}
	return "http"
}
