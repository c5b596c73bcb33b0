package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client/login"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/textfile"
)

// Server sends requests to the client port of a running mirror.
type Server struct {
	URL        string
	listen     string // the node's --listen setting
	listenCert string // the node's --listen-cert setting
	DataDir    string
	located    bool         // whether Locate has been called
	isLocal    bool         // whether the mirror was found running on this machine
	node       runfile.Node // the mirror's run file; valid only if isLocal is true
	// cmd is the command whose flags configure this client. It may be nil.
	cmd *cobra.Command

	TokenFile string // if empty, the token saved by modmirror login is used
	// fileToken is set if [Server.Credential] has read TokenFile from a pipe, which works only once.
	fileToken string
}

// ServerFlags declares the flags of a command that needs the client port, and returns the client
// that they configure. Other commands use [TargetFlags].
func ServerFlags(cmd *cobra.Command) *Server {
	s := &Server{cmd: cmd}
	config.Group(cmd.Flags(), config.TargetGroup, func(fs *pflag.FlagSet) {
		fs.StringVar(&s.URL, "server", "",
			"`URL` of the mirror (default: the node on this machine, else that of modmirror login)")
		fs.StringVar(&s.TokenFile, "token-file", "",
			"`file` with a token for --server (default: that of modmirror login)")
		DataDirFlag(fs, &s.DataDir)
		hiddenServeFlag(fs, &s.listen, "listen")
		hiddenServeFlag(fs, &s.listenCert, "listen-cert")
	})
	return s
}

// preferCommandLine lets command-line flags such as --peer and --data-dir override
// MODMIRROR_SERVER. When they do, it also discards the token file, unless that was given on the
// command line.
func (s *Server) preferCommandLine() {
	flagsSelectNode := isOnCommandLine(s.cmd, "peer") || isOnCommandLine(s.cmd, "data-dir") ||
		isOnCommandLine(s.cmd, "cluster-token-file")
	urlFromSettings := !s.located && s.URL != "" && !isOnCommandLine(s.cmd, "server")
	if !flagsSelectNode || !urlFromSettings {
		return
	}

	s.URL = ""
	if !isOnCommandLine(s.cmd, "token-file") {
		s.TokenFile = ""
	}
}

// ServerOf returns a Server for a node on this machine.
func ServerOf(n runfile.Node) *Server { return &Server{URL: n.Server, isLocal: true, node: n} }

// Locate finds the mirror on this machine, unless URL is set. If several are running, it prefers
// the one at the default address, and returns a message that lists them all. If none is running, it
// uses the mirror that the user last logged in to.
func (s *Server) Locate() (notice string, err error) {
	s.preferCommandLine()
	s.located = true
	if s.URL != "" {
		return "", nil
	}

	// Reject a missing directory only if it was given on the command line. A path from the
	// environment or a file may be relative to the mirror's working directory instead of ours.
	hasDataDirFlag := isOnCommandLine(s.cmd, "data-dir") && s.DataDir != ""
	if _, err := os.Stat(s.DataDir); hasDataDirFlag && os.IsNotExist(err) {
		return "", config.Errorf("--data-dir %s does not exist: name the directory that modmirror serve uses",
			s.DataDir)
	}

	scheme := "http"
	if s.listenCert != "" {
		scheme = "https"
	}
	defaultURL := scheme + "://" + runfile.DialAddress(cmp.Or(s.listen, "localhost:3000"))
	hasDefaultURL := func(node runfile.Node) bool { return runfile.SamePort(node.Server, defaultURL) }
	node, err := runfile.Find(s.DataDir, config.DefaultDataDir, hasDefaultURL)
	if err != nil {
		return "", config.Errorf("%v", err)
	}

	if node == nil {
		if s.DataDir == "" && s.listen == "" {
			s.URL, err = loginURL()
			if s.URL != "" || err != nil {
				return "", err
			}
		}
		s.URL = defaultURL
		return "", runfile.CheckAddressFree(s.DataDir, hasDefaultURL)
	}

	s.URL = node.Server
	s.isLocal = true
	s.node = *node
	if all := runfile.All(); s.DataDir == "" && len(all) > 1 && !runfile.IsOneCluster(all) {
		notice = runfile.ChoiceMessage(all)
	}
	return notice, nil
}

// Get fetches a small document from the client port. If a mirror on this machine requires a login
// and no token file is set, Get retries on the internal port with the cluster token.
func (s *Server) Get(ctx context.Context, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	body, err := s.Send(ctx, http.MethodGet, path, nil)
	if !errors.Is(err, errUnauthorized) || !s.isLocal || s.TokenFile != "" {
		return body, err
	}

	return s.GetAsOperator(ctx, path)
}

// GetAsOperator is like Get, but uses the cluster token of a mirror on this machine. This grants no
// extra rights, because the holder of the cluster token could issue a login token with any role.
func (s *Server) GetAsOperator(ctx context.Context, path string) ([]byte, error) {
	if !s.isLocal || s.TokenFile != "" {
		return nil, errors.New("the command does not use the cluster token for this mirror")
	}

	node := Client{Peer: s.node.Peer, DataDir: s.node.DataDir, TokenFile: s.node.TokenFile, TLS: s.node.TLS}
	if _, err := node.Credentials("command"); err != nil {
		return nil, fmt.Errorf("%s needs a login (--token-file), or the cluster token: %w", s.URL, err)
	}
	return node.Call(ctx, http.MethodGet, api.NodePrefix+path, nil)
}

// tokenHint is appended to the error for a 401 response. The mirror's message explains how to give
// the go command a token, which does not help with a modmirror command.
const tokenHint = "this command sends the token of modmirror login or --token-file; it reads neither .netrc nor GOAUTH"

// errUnauthorized is wrapped by the error for a 401 response.
var errUnauthorized = errors.New("401 Unauthorized")

// Do sends a request, with a token if there is one. The caller checks the status and closes the
// body.
func (s *Server) Do(ctx context.Context, method, path string, header http.Header,
	body []byte) (*http.Response, error) {
	return s.stream(ctx, method, path, header, bytes.NewReader(body), int64(len(body)))
}

// stream is like [Server.Do], for a body of the given size that need not be in memory.
func (s *Server) stream(ctx context.Context, method, path string, header http.Header,
	body io.Reader, size int64) (*http.Response, error) {
	server := s.base()
	client := http.Client{Transport: egress.Checked(nil)}
	if s.isLocal {
		client = *runfile.Client
	}

	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(server, "/")+path, body)
	if err != nil {
		return nil, config.Errorf("--server: %v", err)
	}
	req.ContentLength = size
	maps.Copy(req.Header, header)

	token, err := s.token(req.URL)
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
		// Do not follow redirects, which could send the token to another URL.
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}

	resp, err := client.Do(req)
	if certErr, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return nil, fmt.Errorf("the certificate of %s is not trusted here: %w; %s",
			server, certErr.Err, egress.CertificateAdvice(err))
	}
	if err != nil {
		err = fmt.Errorf("no mirror responds at %s (is `modmirror serve` running there? see --server): %w%s",
			server, err, runfile.OtherUsersHint())
		return nil, retry.MarkTransport(err)
	}
	return resp, nil
}

const (
	maxResponseBytes = 64 << 20
	maxReasonBytes   = 600     // how much of a response body is quoted in an error
	maxMessageBytes  = 4 << 10 // the same, if the body is a node's own message
)

// Send is like Do, but returns the response body, and treats any status but 200 as an error.
func (s *Server) Send(ctx context.Context, method, path string, requestBody []byte) ([]byte, error) {
	resp, err := s.Do(ctx, method, path, nil, requestBody)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return nil, fmt.Errorf("read the response from %s: %w", s.URL, err)
	}

	reason := bytes.TrimSpace(body[:min(len(body), maxReasonBytes)])
	switch resp.StatusCode {
	case http.StatusOK:
		return body, nil
	case http.StatusUnauthorized:
		return nil, fmt.Errorf("%s returns %w: %s\n%s", s.URL, errUnauthorized, reason, tokenHint)
	}

	// A node's own message reads as on the internal port. After an internal error, the operator
	// needs the request id, and a load balancer's page says little without its status.
	err = fmt.Errorf("%s returns %s: %s", s.URL, resp.Status, reason)
	message, fromNode := artifact.CutRequestID(string(body[:min(len(body), maxMessageBytes)]))
	if fromNode && resp.StatusCode != http.StatusInternalServerError {
		err = errors.New(message)
	}

	if resp.StatusCode == http.StatusNotFound {
		err = NotFoundError{err}
	}
	return nil, err
}

// loginURL returns the URL of the mirror that the user last logged in to, or "". If the login has
// several names, it takes a few seconds at most to find one that is up.
func loginURL() (string, error) {
	l, err := loginFor("")
	l.Connect(context.Background())
	return l.Endpoint(), err
}

// loginFor returns the stored login for a mirror, or the zero Login if there is none. An empty
// address selects the most recent login.
func loginFor(address string) (login.Login, error) {
	state, err := login.Load()
	if err != nil || state.Find(address) == nil {
		return login.Login{}, err
	}
	return *state.Find(address), nil
}

// base returns s.URL with a scheme. A missing scheme is taken from the saved login for that mirror,
// and otherwise defaults to http.
func (s *Server) base() string {
	if strings.Contains(s.URL, "://") {
		return s.URL
	}
	// The error can be ignored here, because s.token makes the same call and reports it.
	l, _ := loginFor(s.URL)
	if name, err := login.ParseURL(s.URL); err == nil && l.URL != "" {
		return name
	}
	return "http://" + s.URL
}

// token returns the token to send to u, or "". It refuses plain HTTP except to loopback addresses,
// because the token could be read on the network.
func (s *Server) token(u *url.URL) (string, error) {
	if s.TokenFile == "" {
		l, err := loginFor(s.base())
		return l.Token, err
	}

	if u.Scheme != "https" && !runfile.IsLoopback(net.JoinHostPort(u.Hostname(), "0")) {
		return "", config.Errorf("--server %s: tokens are sent over https:// only", u.Redacted())
	}

	if s.fileToken != "" {
		return s.fileToken, nil
	}

	b, err := textfile.Read(s.TokenFile, textfile.MaxSize)
	if err != nil {
		return "", config.Errorf("--token-file: %v", err)
	}

	token := strings.TrimSpace(string(b))
	if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", config.Errorf("--token-file %s: want one token and nothing else", s.TokenFile)
	}
	return token, nil
}
