package mirror_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/mirrortest/rig"
)

// A client that announces a body and never sends it is answered, and loses its connection.
func TestAnnouncedBodies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		for header, status := range map[string]int{
			"POST /example.com/hello/@v/list HTTP/1.1\r\nContent-Length: 1000":         405,
			"POST / HTTP/1.1\r\nTransfer-Encoding: chunked":                            405,
			"GET /example.com/hello/@v/list HTTP/1.1\r\nContent-Length: 1000":          400,
			"GET /healthz HTTP/1.1\r\nTransfer-Encoding: chunked":                      400,
			"GET /healthz HTTP/1.1\r\nContent-Length: 5\r\nExpect: 100-continue":       400,
			"HEAD /example.com/hello/@v/v1.0.0.mod HTTP/1.1\r\nContent-Length: 999999": 400,
		} {
			conn, err := g.Net.Dial(t.Context(), g.Srv.Listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			fmt.Fprintf(conn, "%s\r\nHost: mirror\r\n\r\n", header)
			conn.SetReadDeadline(time.Now().Add(2 * mirror.BodyWait))
			r := bufio.NewReader(conn)
			method, _, _ := strings.Cut(header, " ")
			resp, err := http.ReadResponse(r, &http.Request{Method: method})
			if err != nil {
				t.Errorf("%q: %v", header, err)
				continue
			}
			body, err := io.ReadAll(resp.Body)
			if err != nil || resp.StatusCode != status || !resp.Close {
				t.Errorf("%q: %s, close %v, %q, %v; want %d and close", header, resp.Status, resp.Close, body, err, status)
			}
			rig.CheckErrorBody(t, header, resp, string(body), method)
			if _, err := r.ReadByte(); err == nil || strings.Contains(err.Error(), "timeout") {
				t.Errorf("%q: the connection stays open: %v", header, err)
			}
		}
	})
}
