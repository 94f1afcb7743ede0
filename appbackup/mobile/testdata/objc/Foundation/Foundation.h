// This file declares the parts of Apple's Foundation that gobind's code for package mobile uses.
#pragma once

#include <objc/objc.h>
#include <stddef.h>
#include <stdint.h>

#define FOUNDATION_EXPORT extern

@protocol NSObject
- (BOOL)isKindOfClass:(Class)kind;
- (BOOL)conformsToProtocol:(Protocol *)protocol;
@end

@interface NSObject <NSObject>
+ (Class)class;
+ (instancetype)alloc;
- (instancetype)init;
@end

@interface NSString : NSObject
@end

@interface NSData : NSObject
@end

@interface NSMutableData : NSData
@end

@interface NSDictionary : NSObject
+ (instancetype)dictionaryWithObjects:(const id[])objects forKeys:(const id[])keys count:(unsigned long)count;
@end

extern NSString *const NSLocalizedDescriptionKey;

@interface NSError : NSObject
@property(readonly, copy) NSString *localizedDescription;
- (instancetype)initWithDomain:(NSString *)domain code:(long)code userInfo:(NSDictionary *)info;
@end
