package server

import (
	"context"
	"net/http"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/otlp"
)

// newRequestList returns the list of this node's slow, failed and running requests.
func newRequestList(n *Node) *requests.List {
	c := requests.Config{
		// Clients are served only after the recorder is open.
		Identify: func(r *http.Request, at time.Time, done func(string)) { n.rules.recorder.Identify(r, at, done) },
	}
	if n.logs.traces != nil {
		c.Export = n.logs.traces.Add
	}
	return requests.NewList(c)
}

// exportTraces sends the list's requests to --otlp-endpoint, if that is set. It needs the route table.
func exportTraces(n *Node) error {
	settings := n.config.OTLP
	if !settings.IsOn() {
		return nil
	}

	target, err := settings.Target()
	if err != nil {
		return err
	}
	tlsConfig, err := settings.TLS()
	if err != nil {
		return err
	}
	if _, err := otlp.ReadHeader(settings.HeaderFile); err != nil {
		return config.Errorf("--otlp-header-file: %v", err)
	}
	resource, ok := config.OTLPResource(n.name(), n.config.Build.Version)
	if !ok {
		n.log.Warn("OTEL_RESOURCE_ATTRIBUTES is ignored; want KEY=VALUE, separated by commas")
	}

	// A transport closes its idle connections if a host hangs, so the collector gets its own.
	transport := egress.NewTransport(egress.Options{TLS: tlsConfig})
	n.parts.onClose(transport.CloseIdleConnections)

	names := accessLogConfig(n)
	c := otlp.Config{
		Target:     target,
		HeaderFile: settings.HeaderFile,
		UserAgent:  n.config.Build.UserAgent(),
		Resource:   resource,
		Redact:     names.RedactPath,
		Transport:  transport,
		Log:        n.log,
	}
	n.parts.onRun(func(ctx context.Context) { n.logs.traces.Run(ctx, c) })
	return nil
}
