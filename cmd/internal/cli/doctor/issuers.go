package doctor

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"modmirror/mirror/auth/oidc"
)

// issuers checks that each OIDC issuer answers under its configured name, and publishes keys.
func (e *exam) issuers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()

	var wg sync.WaitGroup
	for _, i := range e.Issuers {
		wg.Go(func() { e.issuer(ctx, i) })
	}
	wg.Wait()
}

func (e *exam) issuer(ctx context.Context, i oidc.Issuer) {
	for _, doubt := range i.Doubts() {
		e.add(Warn, "oidc", "correct the entry on every node, and run modmirror reload", "%s", doubt)
	}

	err := oidc.Probe(ctx, i, e.Network.Transport)
	switch wrong, isWrong := errors.AsType[*oidc.WrongIssuerError](err); {
	case isWrong:
		e.add(Fail, "oidc", wrong.Advice(), "the issuer %s is wrong: its discovery document names %.200q", i.URL, wrong.Named)
	case err != nil:
		e.failed("oidc", "the setting oidc", fmt.Errorf("the issuer %s: %w", i.URL, err))
	default:
		e.ok("oidc", "the issuer %s publishes its keys", i.URL)
	}
}
