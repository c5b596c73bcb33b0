// Package client connects commands to a mirror. [Client] talks to the internal port of a running
// node, [Server] talks to its client port, and [Target] chooses between the two. [Client.Stopped]
// opens the data directory of a stopped node. If no flags select a mirror, they look for the node
// on this machine.
//
// The subpackage login stores a developer's token and configures the go command.
package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Client calls the internal port of a running node, with the cluster token or a certificate. Empty
// fields are filled in from the node that runs on this machine.
type Client struct {
	Peer       string
	peerListen string // the node's --peer-listen setting
	DataDir    string
	TokenFile  string
	TLS        runfile.TLSFiles
	// cmd is the command whose flags configure this client. It may be nil.
	cmd *cobra.Command
	// eitherPort is true if the command works over the client port as well as the internal port.
	eitherPort bool
}

// Flags declares the flags of a command that needs the internal port, and returns the client that
// they configure. Other commands use [TargetFlags].
func Flags(cmd *cobra.Command) *Client {
	c := &Client{cmd: cmd}
	config.Group(cmd.Flags(), targetGroup, func(fs *pflag.FlagSet) {
		DataDirFlag(fs, &c.DataDir)
		c.flags(fs)

		// These flags exist only so that checkPort can explain why they are refused.
		for _, name := range []string{"server", "token-file"} {
			fs.String(name, "", "not for this command")
			fs.Lookup(name).Hidden = true
		}
	})
	return c
}

func (c *Client) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Peer, "peer", "", "`address` of a node's internal port (default: the node on this machine)")
	fs.StringVar(&c.TokenFile, "cluster-token-file", "",
		"`file` with the cluster token (default: that of the node on this machine)")
	fs.StringVar(&c.TLS.CA, "peer-ca", "", "PEM `file` with the CA of the internal port, in place of a cluster token")
	fs.StringVar(&c.TLS.Cert, "peer-cert", "", "PEM `file` with a certificate signed by --peer-ca")
	fs.StringVar(&c.TLS.Key, "peer-key", "", "PEM `file` with the private key for --peer-cert")
	settingOfServe(fs, &c.peerListen, "peer-listen")
}

const whyClusterToken = "this command can damage or copy the cluster, so a login or an admin token is not enough; " +
	"run it on a node, or set --peer and --cluster-token-file"

// checkPort rejects --server and --token-file if the command works only over the internal port.
func (c *Client) checkPort() error {
	for _, name := range []string{"server", "token-file"} {
		if !c.eitherPort && isOnCommandLine(c.cmd, name) {
			return config.Errorf("--%s: %s", name, whyClusterToken)
		}
	}
	return nil
}

// ErrNoMirror means that a command has found neither a running node nor a cluster token.
var ErrNoMirror = errors.New("no running mirror")

// noMirror returns the error for when no node is found and dir contains no cluster token.
func (c *Client) noMirror(dir string) error {
	where, advice := "was found on this machine", "start the mirror, or set --data-dir or --cluster-token-file"
	if c.DataDir != "" {
		where = "has its data in " + c.DataDir
	} else if c.eitherPort && c.Peer == "" {
		advice += "; for a mirror elsewhere, run modmirror login URL"
	} else if login, _ := loginURL(); login != "" && c.cmd != nil && c.Peer == "" {
		// The user is logged in to a remote mirror, so explain why that is not enough. An error
		// from loginURL is ignored, because it only affects this advice.
		advice = whyClusterToken
	}

	err := fmt.Errorf("%w %s, and there is no cluster token in %s; %s%s",
		ErrNoMirror, where, dir, advice, runfile.OfOtherUsers())
	if _, statErr := os.Stat(dir); isOnCommandLine(c.cmd, "data-dir") && errors.Is(statErr, fs.ErrNotExist) {
		return config.Errorf("%v", err)
	}
	return err
}

// DataDirFlag declares the flag that chooses a node on this machine.
func DataDirFlag(fs *pflag.FlagSet, dir *string) {
	fs.StringVar(dir, "data-dir", "",
		"data `directory` of a node on this machine (default: "+config.DefaultDataDir+", else the running node)")
}

// settingOfServe declares one of modmirror serve's flags as a hidden flag, so that another command
// picks up its value from the configuration file or the environment.
func settingOfServe(fs *pflag.FlagSet, value *string, name string) {
	fs.StringVar(value, name, "", "same as for modmirror serve")
	fs.Lookup(name).Hidden = true
}

// Locate fills in the address and the credentials, unless flags have set them.
func (c *Client) Locate() error {
	if err := c.checkPort(); err != nil {
		return err
	}

	if _, _, err := net.SplitHostPort(c.Peer); c.Peer != "" && err != nil {
		c.Peer = net.JoinHostPort(strings.Trim(c.Peer, "[]"), peer.DefaultPort)
	}
	hasCredentials := c.TokenFile != "" || !c.TLS.IsZero()
	if c.Peer != "" && hasCredentials {
		return nil
	}

	usual := cmp.Or(c.Peer, runfile.FromHere(c.peerListen))
	if hasCredentials {
		usual = cmp.Or(usual, config.DefaultPeer)
	}
	isUsual := func(r runfile.Node) bool { return runfile.SamePort(r.Peer, usual) }
	r, err := runfile.Find(c.DataDir, config.DefaultDataDir, isUsual)
	if err != nil {
		return config.Errorf("%v", err)
	}

	// Without a run file, assume the defaults of a node.
	if r == nil {
		r = &runfile.Node{DataDir: stoppedDataDir(c.DataDir),
			Peer: cmp.Or(runfile.FromHere(c.peerListen), config.DefaultPeer)}
		hasSamePort := func(other runfile.Node) bool { return c.Peer == "" && runfile.SamePort(other.Peer, r.Peer) }
		if err := runfile.CheckAddressFree(c.DataDir, hasSamePort); err != nil {
			return err
		}
		r.TokenFile = filepath.Join(r.DataDir, config.TokenName)
		if _, err := os.Stat(r.TokenFile); errors.Is(err, fs.ErrNotExist) && !hasCredentials {
			return c.noMirror(r.DataDir)
		}
	}

	c.Peer = cmp.Or(c.Peer, r.Peer)
	c.DataDir = cmp.Or(c.DataDir, r.DataDir)
	if !hasCredentials {
		c.TokenFile, c.TLS = r.TokenFile, r.TLS
	}
	return nil
}

// Credentials returns the credentials with which the client authenticates as id.
func (c *Client) Credentials(id string) (peer.Credentials, error) {
	if !c.TLS.IsZero() {
		if c.TLS.CA == "" || c.TLS.Cert == "" || c.TLS.Key == "" {
			return nil, config.Errorf("--peer-ca, --peer-cert and --peer-key must be set together; %s",
				config.NotForHTTPS)
		}
		cred, err := peer.FromFiles(c.TLS.CA, c.TLS.Cert, c.TLS.Key, nil)
		return cred, OrSudo(err)
	}

	token, err := c.Token()
	if err != nil {
		return nil, err
	}
	return peer.FromToken(token, id), nil
}

// Token reads the cluster token. Call Locate first.
func (c *Client) Token() (peer.Token, error) {
	token, err := peer.ReadToken(c.TokenFile)
	return token, OrSudo(err)
}

// OrSudo adds a suggestion to use sudo if err is a permission error. It returns other errors
// unchanged.
func OrSudo(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run this command as root (sudo), or as the user of the mirror", err)
	}
	return err
}

// Call sends one request to the node and returns the response body.
func (c *Client) Call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	k, err := c.Dial(ctx)
	if err != nil {
		return nil, err
	}
	defer k.Close()
	return k.Call(ctx, method, path, body)
}

// Ask is like Call, but encodes the request and decodes the response as JSON. See [Ask].
func (c *Client) Ask(ctx context.Context, method, path string, request, response any) error {
	return Ask(ctx, c.Call, method, path, request, response)
}

// CallFunc sends one request and returns the response body.
type CallFunc func(ctx context.Context, method, path string, body []byte) ([]byte, error)

// Ask sends the request as JSON and decodes the reply into response. Either may be nil. If response
// is a *[]byte, it receives the raw body. If ctx has no deadline, [Timeout] applies.
func Ask(ctx context.Context, call CallFunc, method, path string, request, response any) (err error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, Timeout)
		defer cancel()
	}

	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}

	if body, err = call(ctx, method, path, body); err != nil || response == nil {
		return err
	}

	if raw, ok := response.(*[]byte); ok {
		*raw = body
	} else if err := json.Unmarshal(body, response); err != nil {
		return fmt.Errorf("invalid response to %s %s: %w", method, path, err)
	}
	return nil
}

// View returns the cluster as the node sees it.
func (c *Client) View(ctx context.Context) (v cluster.View, err error) {
	err = c.Ask(ctx, http.MethodGet, "/v1/cluster", nil, &v)
	return v, err
}

// ErrNoNode means that a node could not be reached.
var ErrNoNode = errors.New("no node answers")

// ErrNoCluster means that a node has neither created nor joined a cluster.
var ErrNoCluster = errors.New("has no cluster yet")

// Dial connects to the node. It fails if the node has not yet created or joined a cluster. The
// caller must close the connection.
func (c *Client) Dial(ctx context.Context) (*Conn, error) {
	if err := c.Locate(); err != nil {
		return nil, err
	}

	id := peer.CommandPrefix + rand.Text()
	cred, err := c.Credentials(id)
	if err != nil {
		return nil, err
	}

	var cluster atomic.Value // the cluster's id as a string; empty until the node has answered
	cluster.Store("")
	version := ""
	if c.cmd != nil {
		version = c.cmd.Root().Version
	}
	self := func() peer.Hello {
		return peer.Hello{Cluster: cluster.Load().(string), Node: id, Boot: id, Name: "command", Version: version}
	}

	// A peer.Link cannot be created without a listener. No node is told about this port.
	link, err := peer.Listen(peer.Config{Listen: "localhost:0", Credentials: cred, Self: self})
	if err != nil {
		return nil, err
	}

	probing, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	node, err := link.Probe(probing, c.Peer)
	if err == nil && node.Cluster == "" {
		link.Close()
		return nil, fmt.Errorf("the node at %s %w: it is still looking for the other nodes", c.Peer, ErrNoCluster)
	}
	if err != nil {
		link.Close()
		return nil, fmt.Errorf("%w at %s (is `modmirror serve` running there? see --peer): %w", ErrNoNode, c.Peer, err)
	}

	cluster.Store(node.Cluster)
	m := node.Member()
	m.Address = c.Peer
	return &Conn{Link: link, Node: m}, nil
}

// Timeout is the default timeout for a command. It is long because a membership change waits for a
// quorum.
const Timeout = time.Minute

// ErrReported means that a command has failed, and has already printed why.
var ErrReported = errors.New("already reported")
