hubs: ["hub-1.example.com:7443", "[2001:db8::1]:7443"]
rootPin: sha256:0000000000000000000000000000000000000000000000000000000000000000
token: {value: wlj_example}
rbac:
  readOnly: true
