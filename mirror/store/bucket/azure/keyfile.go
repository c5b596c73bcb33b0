package azure

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/base/expiry"
	"modmirror/mirror/store/bucket/rest"
)

// keyFile follows the changes of --bucket-secret-key-file.
type keyFile struct {
	account string
	config  rest.Config

	mu      sync.Mutex // guards the fields below
	host    string     // the server that the store uses; set by the first read
	current secret     // the last usable content
	renewed time.Time  // when current replaced another SAS, or zero
}

func (f *keyFile) source() rest.Source {
	return rest.Source{
		Name:    "the file " + f.config.SecretKeyFile,
		Advice:  secretAdvice,
		Changed: func() bool { return true },
		Fetch: func(context.Context) (rest.Credential, error) {
			s, _, err := f.read()
			return s.Credential, err
		},
		// This reads the file too, because a follower may send no request for days.
		Expiry: func() expiry.Date {
			_, end, _ := f.read()
			return end
		},
	}
}

// read returns the file's secret and its expiry. With an error, it returns the previous secret,
// which stays in use.
func (f *keyFile) read() (secret, expiry.Date, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	err := f.load()
	return f.current, f.current.end(f.renewed), err
}

func (f *keyFile) load() error {
	name := f.config.SecretKeyFile
	s, err := readKeyFile(name)
	if err != nil {
		return err
	}
	if cmp.Or(s.account, f.account) != f.account {
		return fmt.Errorf("the credential in %s is not for the account %s", name, f.account)
	}

	endpoint, err := chooseEndpoint(f.account, f.config, s)
	if err != nil {
		return err
	}
	f.host = cmp.Or(f.host, endpoint.Host)
	if namesServer := s.endpoint != "" || s.resource != ""; namesServer && endpoint.Host != f.host {
		return fmt.Errorf("the credential in %s is for another server than %s, so it needs a restart", name, f.host)
	}

	if f.current.Label == labelSAS && !s.Expires.Equal(f.current.Expires) {
		f.renewed = time.Now()
	}
	f.current = s
	return nil
}
