// An OpenID Connect provider over TLS, based on the example storage and users of github.com/zitadel/oidc.
//
//	oidc ADDRESS FOLDER CALLBACK
//
// It has the clients "web" (secret "web secret", redirecting to CALLBACK) and "cli" (public), and writes certificates
// to FOLDER. For tests, POST /test/groups sets the groups of all users (null locks them out), and POST /test/sign signs
// arbitrary claims.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"
	"github.com/zitadel/oidc/v3/pkg/oidc"
	"github.com/zitadel/oidc/v3/pkg/op"
)

type directory struct {
	*storage.Storage
	groups atomic.Pointer[[]string]
}

type client struct{ op.Client }

// The ID token lifetime is so short that a hub refreshes the token at every session renewal.
func (client) IDTokenLifetime() time.Duration       { return 50 * time.Second }
func (client) IDTokenUserinfoClaimsAssertion() bool { return true }
func (client) IsScopeAllowed(scope string) bool     { return scope == "groups" }

func (d *directory) GetClientByClientID(ctx context.Context, id string) (op.Client, error) {
	found, err := d.Storage.GetClientByClientID(ctx, id)
	return client{found}, err
}

func (d *directory) CreateAuthRequest(ctx context.Context, request *oidc.AuthRequest, user string) (op.AuthRequest, error) {
	if request.CodeChallengeMethod != oidc.CodeChallengeMethodS256 {
		return nil, errors.New("PKCE is required")
	}
	return d.Storage.CreateAuthRequest(ctx, request, user)
}

func (d *directory) SetUserinfoFromRequest(ctx context.Context, info *oidc.UserInfo, request op.IDTokenRequest, scopes []string) error {
	if slices.Contains(scopes, "groups") {
		info.AppendClaims("groups", d.groups.Load())
	}
	return d.Storage.SetUserinfoFromRequest(ctx, info, request, scopes)
}

func (d *directory) TokenRequestByRefreshToken(ctx context.Context, token string) (op.RefreshTokenRequest, error) {
	if d.groups.Load() == nil {
		return nil, errors.New("the user is locked out")
	}
	return d.Storage.TokenRequestByRefreshToken(ctx, token)
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: oidc ADDRESS FOLDER CALLBACK")
	}
	address, folder, callback := os.Args[1], os.Args[2], os.Args[3]
	issuer := "https://" + address
	users := &directory{Storage: storage.NewStorageWithClients(storage.NewUserStore(issuer), map[string]*storage.Client{
		"web": storage.WebClient("web", "web secret", callback),
		"cli": storage.NativeClient("cli"),
	})}
	users.groups.Store(&[]string{"developers"})

	routes := http.NewServeMux()
	routes.Handle("/", exampleop.SetupServer(issuer, users, slog.Default(), false))
	routes.HandleFunc("POST /test/groups", func(_ http.ResponseWriter, r *http.Request) {
		var groups *[]string
		check(json.NewDecoder(r.Body).Decode(&groups))
		users.groups.Store(groups)
	})
	routes.HandleFunc("POST /test/sign", func(w http.ResponseWriter, r *http.Request) {
		signer := must(op.SignerFromKey(must(users.SigningKey(r.Context()))))
		signed := must(signer.Sign(must(io.ReadAll(r.Body))))
		must(io.WriteString(w, must(signed.CompactSerialize())))
	})
	own := &tls.Config{Certificates: []tls.Certificate{writeCertificates(folder)}}
	log.Fatal((&http.Server{Addr: address, Handler: routes, TLSConfig: own}).ListenAndServeTLS("", ""))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
