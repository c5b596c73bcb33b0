package server

import (
	"bytes"
	"fmt"
	"net/http"
	"time"

	"modmirror/replicate/catalog"
)

// upload publishes a version, which no source can bring back after an accident.
func (y *year) upload() {
	m := sdkAt(fmt.Sprintf("v1.%d.0", y.versions))
	secret := y.c.addToken(catalog.Token{Name: fmt.Sprint("release", y.versions), Publish: []string{simUploaded}})

	a := y.c.nodes[0].serving().put("/upload", secret, bytes.NewReader(uploadedZip(m, "")))
	if a.status != http.StatusCreated {
		y.t.Fatalf("upload of %v: got %d %q, want 201", m, a.status, a.body)
	}
	y.zips = append(y.zips, yearZip{m, time.Now()})
}
