package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/peer"
)

// The files in testdata/release list what the manual of the last release shows, one item a line.
// Each test here collects the same items from this tree, and fails if one is gone.

var recordRelease = flag.Bool("release.record", false, "replace testdata/release with the items of this tree")

// releasedItems returns the lines of a file in testdata/release, without comments.
func releasedItems(t *testing.T, name string) (items []string) {
	t.Helper()
	for line := range strings.Lines(harness.ReadFile(t, filepath.Join("testdata", "release", name))) {
		if !strings.HasPrefix(line, "#") {
			items = append(items, strings.TrimSuffix(line, "\n"))
		}
	}
	if len(items) == 0 {
		t.Fatalf("testdata/release/%s is empty", name)
	}
	return items
}

// keepsRelease fails the test for each item of a file that is missing from have. Recording replaces
// the file instead.
func keepsRelease(t *testing.T, name string, have []string) {
	t.Helper()
	if *recordRelease {
		recordItems(t, name, have)
		return
	}

	for _, item := range releasedItems(t, name) {
		if !slices.Contains(have, item) {
			t.Errorf("testdata/release/%s: this is gone or has changed: %s", name, item)
		}
	}
}

// userCommands returns cmd and the commands below it, apart from hidden ones.
func userCommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		if !sub.Hidden {
			all = append(all, userCommands(sub)...)
		}
	}
	return all
}

func TestReleasedCommands(t *testing.T) {
	root := cli.Root(config.Build{Version: "devel"})
	root.InitDefaultCompletionCmd()
	root.InitDefaultVersionFlag()
	var commands, flags []string
	for _, cmd := range userCommands(root) {
		path := cmd.CommandPath()
		commands = append(commands, path)
		for _, alias := range cmd.Aliases {
			commands = append(commands, cmd.Parent().CommandPath()+" "+alias)
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			value := strings.ReplaceAll(f.DefValue, runtime.GOOS+"/"+runtime.GOARCH, "OS/ARCH")
			flags = append(flags, fmt.Sprintf("%s --%s=%s", path, f.Name, value))
			if f.Shorthand != "" {
				flags = append(flags, path+" -"+f.Shorthand)
			}
		})
	}
	keepsRelease(t, "commands.txt", commands)
	keepsRelease(t, "flags.txt", flags)
}

// foreignVariables are the variables of other programs that modmirror reads.
var foreignVariables = []string{"ATHENS_GONOSUM_PATTERNS", "BROWSER", "DISPLAY", "GOENV", "GOGC", "GOMEMLIMIT",
	"GOPROXY", "NETRC", "NOTIFY_SOCKET", "SSH_CONNECTION", "SSH_TTY", "WAYLAND_DISPLAY",
	"GONOPROXY", "GONOSUMDB", "GOPRIVATE",
	"OTEL_RESOURCE_ATTRIBUTES", "OTEL_SDK_DISABLED", "OTEL_SERVICE_NAME", "OTEL_TRACES_EXPORTER",
	"GIT_SSL_CAINFO", "HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY", "SSL_CERT_DIR", "SSL_CERT_FILE",
	"LISTEN_FDNAMES", "LISTEN_PID", "BUILD_TAG", "CI_PIPELINE_ID", "GITHUB_RUN_ID",
	"AWS_DEFAULT_PROFILE", "AWS_EC2_METADATA_DISABLED", "AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_ENDPOINT_URL_S3",
	"AWS_ACCESS_KEY_ID", "AWS_CA_BUNDLE", "AWS_CONFIG_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN",
	"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI",
	"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS",
	"AWS_PROFILE", "AWS_REGION", "AWS_ROLE_ARN", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN",
	"AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE",
	"AZURE_AUTHORITY_HOST", "AZURE_CLIENT_CERTIFICATE_PATH", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET",
	"AZURE_FEDERATED_TOKEN_FILE", "AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_CONNECTION_STRING", "AZURE_STORAGE_KEY",
	"AZURE_STORAGE_SAS_TOKEN", "AZURE_STORAGE_SERVICE_ENDPOINT", "AZURE_TENANT_ID", "IDENTITY_ENDPOINT", "IDENTITY_HEADER",
	"CLOUDSDK_CONFIG", "GCE_METADATA_HOST", "GOOGLE_APPLICATION_CREDENTIALS", "STORAGE_EMULATOR_HOST"}

// A variable counts as read if it sets the command's flag, or if the command's error names it.
func TestReleasedVariables(t *testing.T) {
	variable := func(f *pflag.Flag) string {
		return "MODMIRROR_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
	}
	var have []string
	for _, cmd := range userCommands(cli.Root(config.Build{Version: "devel"})) {
		if cmd.PreRunE == nil || cmd.HasSubCommands() {
			continue
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) { t.Setenv(variable(f), "1") })
		refused := fmt.Sprint(cmd.PreRunE(cmd, nil))
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Changed || strings.Contains(refused, variable(f)+"=") {
				have = append(have, cmd.CommandPath()+" "+variable(f))
			}
		})
	}
	source := harness.ProductSource(t)
	for _, name := range foreignVariables {
		if strings.Contains(source, strconv.Quote(name)) {
			have = append(have, "modmirror "+name)
		}
	}
	keepsRelease(t, "environment.txt", have)
}

// An item is a kind of file and a line of YAML. The last key of the line must be known, even if its
// value is invalid.
func TestReleasedKeys(t *testing.T) {
	isKnown := func(item, key string) bool {
		kind, text, _ := strings.Cut(item, " ")
		var err error
		if kind == "policy" {
			_, err = policy.Parse([]byte(text))
		} else {
			err = config.FromYAML(serveFlags(), new(config.Node).Flags, "file", []byte(text))
		}
		said := fmt.Sprint(err)
		return !strings.Contains(said, "unknown") || !strings.Contains(said, strconv.Quote(key))
	}
	items := releasedItems(t, "keys.txt")
	serveFlags().VisitAll(func(f *pflag.Flag) { items = append(items, "config {"+f.Name+": x}") })
	var have []string
	for _, item := range items {
		end := strings.LastIndex(item, ": ")
		start := strings.LastIndexAny(item[:end], "{ ") + 1
		if isKnown(item[:start]+"bogus"+item[end:], "bogus") {
			t.Errorf("%s: the test cannot tell an unknown key in this place", item)
		}
		if isKnown(item, item[start:end]) {
			have = append(have, item)
		}
	}
	keepsRelease(t, "keys.txt", have)
}

func TestReleasedMetrics(t *testing.T) {
	var have []string
	for name, labels := range seriesOf(t) {
		if !strings.HasPrefix(name, "modmirror_") {
			continue
		}
		have = append(have, name)
		for _, label := range labels {
			if label != "job" && label != "instance" { // Prometheus adds these
				have = append(have, name+" "+label)
			}
		}
	}
	keepsRelease(t, "metrics.txt", have)
}

// Every route of the last release still works. A line of routes.txt has a port, a method and a path.
// The internal port must know the route. The client port gets an admin token and no body, and must
// respond with the status and the headers at the end of the line.
func TestReleasedRoutes(t *testing.T) {
	t.Parallel()
	s := newReleaseSite(t)
	conn, err := (&client.Client{Peer: s.node.Peer, TokenFile: s.Token}).Dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	wantRouted := func(t *testing.T, method, path string, want bool) {
		t.Helper()
		req := peer.Request{Node: conn.Node.ID, Addr: conn.Node.Address, Method: method, Path: path}
		resp, err := conn.Do(t.Context(), req)
		if want && errors.As(err, new(*peer.Refusal)) { // the route is for nodes without a cluster
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		got := resp.StatusCode != http.StatusNotFound && resp.StatusCode != http.StatusMethodNotAllowed
		if got != want {
			t.Errorf("route exists = %v (status %d), want %v", got, resp.StatusCode, want)
		}
	}

	t.Run("an unknown route is detected", func(t *testing.T) { wantRouted(t, http.MethodGet, "/v1/bogus", false) })

	routes := releasedItems(t, "routes.txt")
	for _, route := range routes {
		s.Subtest(route, func(t *testing.T) {
			fields := strings.Fields(route)
			port, method, path := fields[0], fields[1], fields[2]
			if port == "internal" {
				wantRouted(t, method, path, true)
				return
			}

			resp, body := s.request(method, path)
			got := fmt.Sprintf("client %s %s %d", method, path, resp.StatusCode)
			for _, header := range fields[4:] {
				if resp.Header.Get(header) != "" {
					got += " " + header
				}
			}
			if got != route {
				t.Errorf("got %q, want %q as in testdata/release/routes.txt; body: %.200q", got, route, body)
			}
		})
	}

	if *recordRelease {
		wantAllRoutes(t, routes)
		keepsRelease(t, "routes.txt", routes) // sorts the file
	}
}

// wantAllRoutes fails the test for each row of the route table that no item of routes.txt reaches.
func wantAllRoutes(t *testing.T, items []string) {
	t.Helper()
	var c config.Node
	c.Flags(pflag.NewFlagSet("serve", pflag.ContinueOnError))
	c.DataDir, c.Offline, c.Cluster.PeerListen = t.TempDir(), true, "localhost:0"
	n, err := server.Open(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()

	for _, route := range n.Routes() {
		for name, port := range map[string]server.Ports{"client": server.ClientPort, "internal": server.InternalPort} {
			if route.Ports&port != 0 && !slices.ContainsFunc(items, routeItem(name, route).MatchString) {
				t.Errorf("testdata/release/routes.txt needs a line for %q of the %s port", route.Pattern, name)
			}
		}
	}
}

// routeVariable matches the variable parts of a route's path.
var routeVariable = regexp.MustCompile(`MODULE|VERSION|QUERY|\{.*\}`)

// routeItem returns the form of the items that reach a route on a port.
func routeItem(port string, route server.Route) *regexp.Regexp {
	method := cmp.Or(strings.TrimSuffix(route.Pattern, route.Path()), "GET ")
	path := routeVariable.ReplaceAllLiteralString(route.Path(), `\S+`)
	if path != "/" && strings.HasSuffix(path, "/") {
		path += `\S*`
	}
	return regexp.MustCompile("^" + port + " " + method + path + "([? ]|$)")
}

// serveFlags returns the flags of modmirror serve.
func serveFlags() *pflag.FlagSet {
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(config.Node).Flags(fs)
	return fs
}

// seriesOf returns the labels of all metrics of a node, by name.
func seriesOf(t *testing.T) map[string][]string {
	t.Helper()
	return harness.Series(t, func(c config.Node) (harness.InProcess, error) {
		return server.Open(t.Context(), c, slog.New(slog.DiscardHandler))
	})
}
