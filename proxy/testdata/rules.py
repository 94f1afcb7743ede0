"""Sends requests about lifecycle rules and Object Lock, and prints each answer, so that two servers can be compared."""
import datetime
import os
import boto3

# Older releases of boto3 ignore the variable.
s3 = boto3.client('s3', endpoint_url=os.environ['AWS_ENDPOINT_URL'])
locked, plain = {'Bucket': 'bucket'}, {'Bucket': 'plain'}


def show(what, method, field=None, **args):
    try:
        answer = getattr(s3, method)(**args)
    except s3.exceptions.ClientError as e:
        # MinIO answers 400 where Amazon answers 403 for a locked version.
        code = e.response['Error']['Code']
        is_locked = 'protected' in e.response['Error']['Message']
        print(what, 'locked' if is_locked else code)
        return None
    print(what, answer.get(field) if field else 'ok')
    return answer


def retention(mode, year):
    return {'Mode': mode, 'RetainUntilDate': datetime.datetime(year, 1, 1, tzinfo=datetime.timezone.utc)}


s3.create_bucket(**plain)
show('no rules', 'get_bucket_lifecycle_configuration', **plain)
show('no lock', 'get_object_lock_configuration', **plain)
show('lock without owner', 'put_object', Key='k', ObjectLockLegalHoldStatus='ON', **plain)
show('rules', 'put_bucket_lifecycle_configuration', **plain, LifecycleConfiguration={'Rules': [
    {'ID': 'date', 'Status': 'Enabled', 'Filter': {'Prefix': 'logs/'}, 'Expiration': {'Date': '2090-01-01T00:00:00Z'}},
    {'ID': 'days', 'Status': 'Enabled', 'Filter': {'Tag': {'Key': 'a', 'Value': 'b'}}, 'Expiration': {'Days': 3}}]})
show('read rules', 'get_bucket_lifecycle_configuration', 'Rules', **plain)
show('put', 'put_object', 'Expiration', Key='logs/a', **plain)
show('head', 'head_object', 'Expiration', Key='logs/a', **plain)
show('copy', 'copy_object', 'Expiration', Key='logs/b', CopySource='plain/logs/a', **plain)
show('not covered', 'put_object', 'Expiration', Key='other', **plain)
put = s3.put_object(Key='tagged', Tagging='a=b', **plain)
due = s3.head_object(Key='tagged', **plain)['LastModified'] + datetime.timedelta(days=4)
print('days', due.strftime('%d %b %Y 00:00:00') in put['Expiration'])
show('delete rules', 'delete_bucket_lifecycle', **plain)

show('create again', 'get_object_lock_configuration', 'ObjectLockConfiguration', **locked)
show('suspend', 'put_bucket_versioning', VersioningConfiguration={'Status': 'Suspended'}, **locked)
version = dict(locked, Key='k', VersionId=s3.put_object(Key='k', **locked)['VersionId'])
show('no retention', 'get_object_retention', **version)
show('no hold', 'get_object_legal_hold', **version)
show('retain', 'put_object_retention', Retention=retention('GOVERNANCE', 2091), **version)
show('shorten', 'put_object_retention', Retention=retention('GOVERNANCE', 2090), **version)
show('delete', 'delete_object', **version)
show('bypass', 'put_object_retention', Retention=retention('COMPLIANCE', 2090), BypassGovernanceRetention=True, **version)
show('extend', 'put_object_retention', Retention=retention('COMPLIANCE', 2092), **version)
show('weaken', 'put_object_retention', Retention=retention('GOVERNANCE', 2093), BypassGovernanceRetention=True, **version)
show('read', 'get_object_retention', 'Retention', **version)
show('delete with bypass', 'delete_object', BypassGovernanceRetention=True, **version)
s3.copy_object(Key='copy', CopySource='bucket/k', **locked)
show('copy', 'head_object', 'ObjectLockMode', Key='copy', **locked)
show('marker', 'delete_object', 'DeleteMarker', Key='k', **locked)

default = {'ObjectLockEnabled': 'Enabled', 'Rule': {'DefaultRetention': {'Mode': 'GOVERNANCE', 'Days': 1}}}
show('default', 'put_object_lock_configuration', ObjectLockConfiguration=default, **locked)
upload = dict(locked, Key='parts', UploadId=s3.create_multipart_upload(Key='parts', **locked)['UploadId'])
part = {'PartNumber': 1, 'ETag': s3.upload_part(PartNumber=1, Body=b'x' * (2 << 20), **upload)['ETag']}
version = dict(locked, Key='parts', VersionId=s3.complete_multipart_upload(MultipartUpload={'Parts': [part]}, **upload)['VersionId'])
show('default applies', 'head_object', 'ObjectLockMode', **version)
show('hold', 'put_object_legal_hold', LegalHold={'Status': 'ON'}, **version)
show('delete held', 'delete_object', BypassGovernanceRetention=True, **version)
show('lift', 'put_object_legal_hold', LegalHold={'Status': 'OFF'}, **version)
show('delete lifted', 'delete_object', BypassGovernanceRetention=True, **version)
