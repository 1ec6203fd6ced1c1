// Pins Argo CD's model and built-in policy, and the casbin and globs that it evaluates them with.
module windlass.io/windlass/tests/tools/casbin

go 1.27.0

require (
	github.com/argoproj/argo-cd/v3 v3.3.0
	github.com/casbin/casbin/v2 v2.135.0
	github.com/gobwas/glob v0.2.3
)

require (
	github.com/bmatcuk/doublestar/v4 v4.9.1 // indirect
	github.com/casbin/govaluate v1.10.0 // indirect
	github.com/google/uuid v1.6.1-0.20241114170450-2d3c2a9cc518 // indirect
)
