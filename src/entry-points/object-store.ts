/** The entry point `@skein/core/object-store`: S3 buckets and git remotes. */
export { claimPace, joinPace } from '../object-store/push-rate-limit.ts'
export { RemoteFiles } from '../object-store/git-remote-files.ts'
export { parseBucketUrl, storageAt } from '../object-store/url.ts'
