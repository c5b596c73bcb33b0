package client

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// emptyMachine hides the mirrors that really run on this machine from the test.
func emptyMachine(t *testing.T) {
	places, system, dir := runfile.Places, runfile.SystemDataDir, t.TempDir()
	t.Cleanup(func() { runfile.Places, runfile.SystemDataDir = places, system })
	runfile.Places = func() []runfile.Place { return []runfile.Place{{Dir: dir, Trusted: true}} }
	runfile.SystemDataDir = t.TempDir()
	t.Chdir(t.TempDir())
}

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startNode announces a fake node. Its client port demands a login, and its internal port
// answers /status.
func startNode(t *testing.T, clusterID string) runfile.Node {
	t.Helper()
	token := peer.NewToken()
	link, err := peer.Listen(peer.Config{Listen: "127.0.0.1:0", Credentials: peer.FromToken(token, "a"),
		Self: func() peer.Hello {
			return peer.Hello{Cluster: clusterID, Node: "a", Boot: "1", Name: "a", Level: catalog.NewestLevel}
		}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { link.Close() })
	link.Handle("GET "+api.NodePrefix+"/status", cluster.Answering(func(*http.Request) (any, error) {
		return []byte("internal"), nil
	}))
	port := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
	}))
	t.Cleanup(port.Close)
	n := runfile.Node{DataDir: t.TempDir(), Server: port.URL, Peer: link.Addr().String(), TokenFile: writeFile(t, token.String())}
	withdraw, err := runfile.Announce(n, "a")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(withdraw)
	return n
}

func TestCommandRefusesANodeOfAnOldRelease(t *testing.T) {
	token := peer.NewToken()
	old := peer.Hello{Cluster: "C", Node: "a", Boot: "1", Version: "0.9.1", Level: catalog.NewestLevel}
	link, err := peer.Listen(peer.Config{Listen: "127.0.0.1:0", Credentials: peer.FromToken(token, "a"),
		Self: func() peer.Hello { return old }})
	if err != nil {
		t.Fatal(err)
	}
	defer link.Close()

	c := Client{Peer: link.Addr().String(), TokenFile: writeFile(t, token.String())}
	if _, err := c.Dial(t.Context()); peer.ClassOf(err) != peer.TooOld || errors.Is(err, ErrNoNode) {
		t.Errorf("Dial() = %v, want the refusal, and no claim that the node is down", err)
	}
}

// Without flags, a command finds the node on this machine. Flags take precedence.
func TestClientLocatesNode(t *testing.T) {
	emptyMachine(t)
	if err := new(Client).Locate(); !errors.Is(err, ErrNoMirror) {
		t.Errorf("Locate without a node = %v, want %v", err, ErrNoMirror)
	}
	n := startNode(t, "")
	for _, tt := range []struct {
		c           Client
		peer, token string
	}{
		{Client{}, n.Peer, n.TokenFile},
		{Client{TokenFile: "mine"}, n.Peer, "mine"},
		{Client{Peer: "[::1]", TokenFile: "mine"}, "[::1]:" + peer.DefaultPort, "mine"},
	} {
		c := tt.c
		if err := c.Locate(); err != nil || c.Peer != tt.peer || c.TokenFile != tt.token {
			t.Errorf("Locate of %+v gives %+v, %v; want %s and %s", tt.c, c, err, tt.peer, tt.token)
		}
	}
	if _, err := (&Client{Peer: n.Peer}).Dial(t.Context()); !errors.Is(err, ErrNoCluster) {
		t.Errorf("Dial of a node without a cluster = %v, want %v", err, ErrNoCluster)
	}
}

// Only a mirror that was found on this machine is asked with the cluster token after a 401.
func TestServerFallsBackToClusterToken(t *testing.T) {
	emptyMachine(t)
	n := startNode(t, "c")
	if body, err := ServerOf(n).Get(t.Context(), "/status"); err != nil || string(body) != "internal" {
		t.Errorf("Get from this machine = %q, %v; want the answer of the internal port", body, err)
	}
	if _, err := (&Server{URL: n.Server}).Get(t.Context(), "/status"); !errors.Is(err, errUnauthorized) {
		t.Errorf("Get from --server = %v, want %v", err, errUnauthorized)
	}
}

// A token follows no redirect, and does not cross the network unencrypted.
func TestServerErrorReadsAsOnTheInternalPort(t *testing.T) {
	for name, tt := range map[string]struct {
		status     int
		body, want string
	}{
		"outage":   {503, "no quorum; start a node\nrequest id: A-1\n", "no quorum; start a node"},
		"refusal":  {403, "there is no token\nrequest id: A-1\n", "there is no token"},
		"bug":      {500, "bug\nrequest id: A-1\n", "URL returns 500 Internal Server Error: bug\nrequest id: A-1"},
		"balancer": {503, "no backend\n", "URL returns 503 Service Unavailable: no backend"},
	} {
		t.Run(name, func(t *testing.T) {
			port := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(tt.status)
				io.WriteString(w, tt.body)
			}))
			defer port.Close()

			s := Server{URL: port.URL, TokenFile: writeFile(t, "secret")}
			_, err := s.Send(t.Context(), http.MethodPost, api.RevokeToken.Path, nil)
			if got := strings.ReplaceAll(fmt.Sprint(err), port.URL, "URL"); got != tt.want {
				t.Errorf("got the error %q, want %q", got, tt.want)
			}
		})
	}
}

func TestServerProtectsToken(t *testing.T) {
	port := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, "/", http.StatusFound)
			return
		}
		_, _ = io.WriteString(w, r.Header.Get("Authorization"))
	}))
	defer port.Close()
	s := &Server{URL: port.URL, TokenFile: writeFile(t, "secret\n")}
	if body, err := s.Get(t.Context(), "/"); err != nil || string(body) != "Bearer secret" {
		t.Errorf("Get sent the header %q, %v; want the token", body, err)
	}
	if body, err := s.Get(t.Context(), "/moved"); err == nil || !strings.Contains(err.Error(), "302") {
		t.Errorf("Get of a redirect = %q, %v; want an error with its status", body, err)
	}
	for scheme, want := range map[string]error{"https": nil, "http": config.ErrUsage} {
		if _, err := s.token(&url.URL{Scheme: scheme, Host: "mirror.example.com"}); !errors.Is(err, want) {
			t.Errorf("token for %s: %v, want %v", scheme, err, want)
		}
	}
}

// Stopped opens the catalog only after the node has closed it.
func TestClientOpensStoppedNode(t *testing.T) {
	emptyMachine(t)
	c := &Client{DataDir: t.TempDir()}
	n, err := replicate.Open(t.Context(), replicate.Config{Dir: c.DataDir})
	if err != nil {
		t.Fatal(err)
	}
	if cat, here, err := c.Stopped(); cat != nil || !here || err != nil {
		t.Errorf("Stopped with a running node = %v, %v, %v; want nil, true, nil", cat, here, err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	cat, _, err := c.Stopped()
	if cat == nil || err != nil {
		t.Fatalf("Stopped = %v, %v; want the catalog", cat, err)
	}
	if err := cat.Close(); err != nil {
		t.Error(err)
	}
}

func TestStoppedNodeBesideRunningOneMustBeChosen(t *testing.T) {
	emptyMachine(t)
	n, err := replicate.Open(t.Context(), replicate.Config{Dir: config.DefaultDataDir})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}

	wantCatalog := func(c *Client) {
		t.Helper()
		cat, _, err := c.Stopped()
		if cat == nil || err != nil {
			t.Fatalf("Stopped = %v, %v; want the catalog", cat, err)
		}
		if err := cat.Close(); err != nil {
			t.Fatal(err)
		}
	}
	wantCatalog(new(Client))

	running := startNode(t, "")
	_, _, err = new(Client).Stopped()
	if !errors.Is(err, config.ErrUsage) || !strings.Contains(err.Error(), running.DataDir) {
		t.Errorf("Stopped beside a running node = %v, want a usage error that names %s", err, running.DataDir)
	}
	wantCatalog(&Client{DataDir: config.DefaultDataDir})
}

func TestFindMember(t *testing.T) {
	v := cluster.View{Nodes: make([]cluster.MemberView, 2)}
	for i := range v.Nodes {
		v.Nodes[i].ID, v.Nodes[i].Name = fmt.Sprintf("ABCD%dXYZ", i), fmt.Sprint("n", i)
	}
	for who, want := range map[string]string{"n1": "n1", "ABCD0XYZ": "n0", "ABCD1": "n1", "ABCD": "", "ABC": "", "n2": ""} {
		if m, err := FindMember(v, who); m.Name != want || (err != nil) != (want == "") {
			t.Errorf("FindMember(%q) = %q, %v; want %q", who, m.Name, err, want)
		}
	}
}
