//go:build clients && linux

package clients

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

type object = map[string]any

// forge serves the part of Gitea's API that Renovate uses, for the one repository team/app.
type forge struct {
	url string

	mu    sync.Mutex
	pulls []object // guarded by mu
}

func startForge(t *testing.T, gitDir string) *forge {
	f, mux := &forge{pulls: []object{}}, http.NewServeMux()
	route := func(method, path string, respond func(r *http.Request, body object) any) {
		mux.HandleFunc(method+" /api/v1"+path, func(w http.ResponseWriter, r *http.Request) {
			body := object{}
			if err := json.NewDecoder(r.Body).Decode(&body); err != nil && err != io.EOF {
				t.Errorf("%s %s: %v", r.Method, r.URL, err)
			}

			f.mu.Lock()
			defer f.mu.Unlock()
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(respond(r, body))
		})
	}

	const repo = "/repos/team/app"
	now := time.Now().UTC().Format(time.RFC3339)
	user := object{"id": 1, "login": "bot", "email": "bot@example.com"}
	repository := object{
		"id": 1, "full_name": "team/app", "owner": user, "clone_url": "file://" + gitDir, "default_branch": "main",
		"allow_rebase": true, "default_merge_style": "rebase",
		"permissions": object{"admin": false, "pull": true, "push": true},
	}
	for path, response := range (object{
		"/version": object{"version": "1.24.0"}, "/user": user, repo: repository, repo + "/pulls": &f.pulls,
		"/": []object{}, // issues, labels, comments and statuses
	}) {
		route("GET", path, func(*http.Request, object) any { return response })
	}

	route("POST", repo+"/pulls", func(_ *http.Request, pull object) any {
		maps.Copy(pull, object{
			"number": len(f.pulls) + 1, "state": "open", "user": user, "mergeable": true,
			"created_at": now, "updated_at": now, "base": object{"ref": pull["base"]},
			"head": object{"label": pull["head"], "sha": strings.Repeat("0", 40), "repo": repository},
		})
		f.pulls = append(f.pulls, pull)
		return pull
	})
	for _, method := range []string{"GET", "PATCH"} {
		route(method, repo+"/pulls/{number}", func(r *http.Request, changes object) any {
			number, _ := strconv.Atoi(r.PathValue("number"))
			delete(changes, "base")
			maps.Copy(f.pulls[number-1], changes)
			return f.pulls[number-1]
		})
	}
	route("POST", repo+"/", func(_ *http.Request, created object) any { // a status or a comment
		maps.Copy(created, object{"id": 1, "status": created["state"], "created_at": now})
		return created
	})

	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	f.url = server.URL
	return f
}

// openPulls returns the branches of the open pull requests, by title.
func (f *forge) openPulls() map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()

	branches := map[string]string{}
	for _, pull := range f.pulls {
		if pull["state"] == "open" {
			branches[pull["title"].(string)] = pull["head"].(object)["label"].(string)
		}
	}
	return branches
}
