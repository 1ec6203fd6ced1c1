# The files that commands.txt passes to the CLI, with the same variables.
sources.json:
  apiVersion: argoproj.io/v1alpha1
  kind: Application
  metadata: {name: $APP}
  spec:
    project: default
    sources: [{repoURL: $REPO, path: shop}, {repoURL: $REPO, path: other}]
    destination: {name: $CLUSTER, namespace: $APP}
set.json:
  apiVersion: argoproj.io/v1alpha1
  kind: ApplicationSet
  metadata: {name: sites, labels: {tier: sites}}
  spec:
    generators: [{list: {elements: [{site: north}]}}]
    template:
      metadata: {name: "site-{{site}}"}
      spec: {project: default, source: {repoURL: $REPO, path: shop}, destination: {name: $CLUSTER, namespace: $APP}}
changed-set.json:
  apiVersion: argoproj.io/v1alpha1
  kind: ApplicationSet
  metadata: {name: sites, labels: {tier: sites}}
  spec:
    generators: [{list: {elements: [{site: north}, {site: south}]}}]
    template:
      metadata: {name: "site-{{site}}"}
      spec: {project: default, source: {repoURL: $REPO, path: shop}, destination: {name: $CLUSTER, namespace: $APP}}
set-without-project.json:
  apiVersion: argoproj.io/v1alpha1
  kind: ApplicationSet
  metadata: {name: no-project}
  spec:
    generators: [{list: {elements: [{site: north}]}}]
    template:
      metadata: {name: no-project}
      spec: {project: absent, source: {repoURL: $REPO, path: shop}, destination: {name: $CLUSTER, namespace: $APP}}
set-with-templated-project.json:
  apiVersion: argoproj.io/v1alpha1
  kind: ApplicationSet
  metadata: {name: templated}
  spec:
    generators: [{list: {elements: [{team: default}]}}]
    template:
      metadata: {name: templated}
      spec: {project: "{{team}}", source: {repoURL: $REPO, path: shop}, destination: {name: $CLUSTER, namespace: $APP}}
set-with-bad-template.json:
  apiVersion: argoproj.io/v1alpha1
  kind: ApplicationSet
  metadata: {name: bad-template}
  spec:
    goTemplate: true
    generators: [{list: {elements: [{site: north}]}}]
    template:
      metadata: {name: "{{absent .site}}"}
      spec: {project: default, source: {repoURL: $REPO, path: shop}, destination: {name: $CLUSTER, namespace: $APP}}
