//go:build clients && linux

package clients

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"
	"testing"
)

const editedFile = `package app

import "unicode/utf8"
import "` + privateLib + `"

var _ = utf8.RuneLen
var _ = payroll.Total
`

func TestGoplsLinksToTheMirror(t *testing.T) {
	inCompany(t, func(c *company) {
		m := c.newMachine()
		m.mustRun("go env -w GOPRIVATE=" + privateHost)
		setting := mustFind(t, `"gopls": {(.*)}`, recipe(t, "linkTarget"))
		c.WantContains(m.logIn(""), setting)

		m.write("go.mod", "module app\n\ngo 1.21\n")
		m.write("app.go", editedFile)
		m.mustRun("go mod tidy")

		gopls := m.startGopls(setting)
		document := fmt.Sprintf(`"textDocument": {"uri": "file://%s/app.go"}`, m.dir)
		linkInLine := func(line int) string {
			position := fmt.Sprintf(`"position": {"line": %d, "character": 18}`, line)
			return mustFind(c.T, `\]\((https://[^)]*)\)`, gopls.call("textDocument/hover", document+","+position))
		}

		c.Subtest("imports", func(t *testing.T) {
			c.WantContains(gopls.call("textDocument/documentLink", document),
				mirrorURL+"/unicode/utf8", mirrorURL+"/"+privateLib)
		})

		c.Subtest("a private name", func(t *testing.T) {
			address, page := c.click(linkInLine(6), c.token)
			c.WantContains(address, mirrorURL+"/pkg/"+privateLib, "#Total")
			c.WantContains(page, `id="Total"`)
		})

		c.Subtest("the standard library, without a sign-in", func(t *testing.T) {
			links := map[string]string{linkInLine(5): "unicode/utf8#RuneLen"}
			for path := range strings.FieldsSeq(m.mustRun("go list std builtin | grep -vE 'internal|vendor'")) {
				links[mirrorURL+"/"+path] = path
			}

			for link, want := range links {
				if got, _ := c.click(link, ""); got != "https://pkg.go.dev/"+want {
					t.Errorf("%s leads to %s, want %s on pkg.go.dev", link, got, want)
				}
			}
		})
	})
}

// click follows a link until it arrives at a page or leaves the mirror. Like a browser, it keeps
// the anchor unless a redirect has its own (RFC 9110, section 10.2.2).
func (c *company) click(link, token string) (address, page string) {
	c.T.Helper()
	req, err := http.NewRequestWithContext(c.T.Context(), http.MethodGet, link, nil)
	if err != nil {
		c.T.Fatal(err)
	}
	req.Header.Set("Accept", "text/html")
	if token != "" {
		req.SetBasicAuth("ci", token)
	}

	at := *req.URL
	browser := *c.mirror.Client
	browser.CheckRedirect = func(next *http.Request, earlier []*http.Request) error {
		if next.URL.Fragment == "" {
			next.URL.Fragment = at.Fragment
		}
		at = *next.URL
		if at.Host != mirrorHost || len(earlier) > 10 {
			return http.ErrUseLastResponse
		}
		return nil
	}

	resp, err := browser.Do(req)
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		c.T.Fatal(err)
	}
	return at.String(), string(body)
}

// editor speaks the Language Server Protocol. Its methods take the members of a JSON object.
type editor struct {
	*machine
	in     io.Writer
	out    *textproto.Reader
	lastID int
}

func (m *machine) startGopls(settings string) *editor {
	cmd := m.shell("exec gopls")
	in, err := cmd.StdinPipe()
	if err != nil {
		m.T.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		m.T.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		m.T.Fatal(err)
	}
	m.T.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it

	e := &editor{machine: m, in: in, out: textproto.NewReader(bufio.NewReader(out))}
	e.call("initialize",
		fmt.Sprintf(`"rootUri": "file://%s", "capabilities": {}, "initializationOptions": {%s}`, m.dir, settings))
	e.send(`"method": "initialized", "params": {}`)
	return e
}

func (e *editor) send(members string) {
	body := `{"jsonrpc": "2.0", ` + members + "}"
	if _, err := fmt.Fprintf(e.in, "Content-Length: %d\r\n\r\n%s", len(body), body); err != nil {
		e.T.Fatal(err)
	}
}

// call sends a request, and returns its response as JSON.
func (e *editor) call(method, params string) string {
	e.lastID++
	e.send(fmt.Sprintf(`"id": %d, "method": %q, "params": {%s}`, e.lastID, method, params))

	for {
		header, err := e.out.ReadMIMEHeader()
		if err != nil {
			e.T.Fatalf("%s: %v", method, err)
		}
		size, _ := strconv.Atoi(header.Get("Content-Length")) // an empty body fails below
		body := make([]byte, size)
		if _, err := io.ReadFull(e.out.R, body); err != nil {
			e.T.Fatalf("%s: %v", method, err)
		}

		var message struct{ Method string }
		if err := json.Unmarshal(body, &message); err != nil {
			e.T.Fatalf("%s: %v", method, err)
		}
		if message.Method == "" {
			return string(body)
		}
	}
}
