// Types of the API data for links, the banner and edits of an Application. They extend api-types.d.ts. This file is not served.

declare namespace Api {
  /** A deep link, or a link from an annotation or an Ingress. */
  interface Link {
    title: string;
    url: string;
    description?: string;
  }

  interface Banner {
    uiBannerContent: string;
    uiBannerURL: string;
    uiBannerPermanent: boolean;
    uiBannerPosition: string;
  }

  /** An object that would overwrite an edit of an Application. */
  interface Overwrite {
    kind: "Application" | "ApplicationSet";
    namespace: string;
    name: string;
    when: "Immediately" | "NextSync" | "Unknown";
  }

  interface HelmParameter {
    name: string;
    value?: string;
    forceString?: boolean;
  }

  interface Source {
    helm?: { parameters?: HelmParameter[]; valueFiles?: string[]; values?: string; valuesObject?: unknown; releaseName?: string };
    kustomize?: {
      images?: string[];
      replicas?: { name: string; count: number | string }[];
      commonLabels?: Record<string, string>;
      namePrefix?: string;
      nameSuffix?: string;
      namespace?: string;
    };
  }

  interface ApplicationStatus {
    sourceType?: string;
    sourceTypes?: string[];
  }

  interface ResourceStatus {
    hook?: boolean;
  }

  interface ResourceNode {
    networkingInfo?: { externalURLs?: string[] };
  }
}
