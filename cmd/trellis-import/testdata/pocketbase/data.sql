-- The tables of PocketBase 0.23 and later, as it makes them, with a few records.
CREATE TABLE `_collections` (
	`id`         TEXT PRIMARY KEY DEFAULT ('r'||lower(hex(randomblob(7)))) NOT NULL,
	`system`     BOOLEAN DEFAULT FALSE NOT NULL,
	`type`       TEXT DEFAULT "base" NOT NULL,
	`name`       TEXT UNIQUE NOT NULL,
	`fields`     JSON DEFAULT "[]" NOT NULL,
	`indexes`    JSON DEFAULT "[]" NOT NULL,
	`listRule`   TEXT DEFAULT NULL,
	`viewRule`   TEXT DEFAULT NULL,
	`createRule` TEXT DEFAULT NULL,
	`updateRule` TEXT DEFAULT NULL,
	`deleteRule` TEXT DEFAULT NULL,
	`options`    JSON DEFAULT "{}" NOT NULL,
	`created`    TEXT DEFAULT (strftime('%Y-%m-%d %H:%M:%fZ')) NOT NULL,
	`updated`    TEXT DEFAULT (strftime('%Y-%m-%d %H:%M:%fZ')) NOT NULL
);
CREATE TABLE `_externalAuths` (`collectionRef` TEXT DEFAULT '' NOT NULL, `created` TEXT DEFAULT '' NOT NULL, `id` TEXT PRIMARY KEY NOT NULL, `provider` TEXT DEFAULT '' NOT NULL, `providerId` TEXT DEFAULT '' NOT NULL, `recordRef` TEXT DEFAULT '' NOT NULL, `updated` TEXT DEFAULT '' NOT NULL);
CREATE TABLE `_superusers` (`created` TEXT DEFAULT '' NOT NULL, `email` TEXT DEFAULT '' NOT NULL, `emailVisibility` BOOLEAN DEFAULT FALSE NOT NULL, `id` TEXT PRIMARY KEY NOT NULL, `password` TEXT DEFAULT '' NOT NULL, `tokenKey` TEXT DEFAULT '' NOT NULL, `updated` TEXT DEFAULT '' NOT NULL, `verified` BOOLEAN DEFAULT FALSE NOT NULL);
CREATE TABLE `users` (`avatar` TEXT DEFAULT '' NOT NULL, `created` TEXT DEFAULT '' NOT NULL, `email` TEXT DEFAULT '' NOT NULL, `emailVisibility` BOOLEAN DEFAULT FALSE NOT NULL, `id` TEXT PRIMARY KEY NOT NULL, `name` TEXT DEFAULT '' NOT NULL, `password` TEXT DEFAULT '' NOT NULL, `tokenKey` TEXT DEFAULT '' NOT NULL, `updated` TEXT DEFAULT '' NOT NULL, `verified` BOOLEAN DEFAULT FALSE NOT NULL);
CREATE TABLE `posts` (`author` TEXT DEFAULT '' NOT NULL, `created` TEXT DEFAULT '' NOT NULL, `due` TEXT DEFAULT '' NOT NULL, `extra` JSON DEFAULT NULL, `id` TEXT PRIMARY KEY NOT NULL, `live` BOOLEAN DEFAULT FALSE NOT NULL, `pictures` JSON DEFAULT '[]' NOT NULL, `place` JSON DEFAULT '{"lon":0,"lat":0}' NOT NULL, `score` NUMERIC DEFAULT 0 NOT NULL, `tags` JSON DEFAULT '[]' NOT NULL, `name` TEXT DEFAULT '' NOT NULL, `type` TEXT DEFAULT '' NOT NULL, `updated` TEXT DEFAULT '' NOT NULL, `related` JSON DEFAULT '[]' NOT NULL);
CREATE TABLE `events` (`id` TEXT PRIMARY KEY NOT NULL, `name` TEXT DEFAULT '' NOT NULL, `guest` TEXT DEFAULT '' NOT NULL);

INSERT INTO _collections (id, system, type, name, fields) VALUES
	('pbc_2281828961', 1, 'base', '_externalAuths', '[]'),
	('pbc_3142635823', 1, 'auth', '_superusers', '[]'),
	('pbc_3000000001', 0, 'view', 'totals', '[]'),
	('pbc_3000000002', 0, 'base', 'events', '[{"name":"id","type":"text"},{"name":"name","type":"text"},{"name":"guest","type":"relation","collectionId":"_pb_users_auth_","maxSelect":1}]');
INSERT INTO _collections (id, system, type, name, listRule, fields) VALUES
	('_pb_users_auth_', 0, 'auth', 'users', 'id = @request.auth.id', '[{"name":"id","type":"text"},{"name":"password","type":"password"},{"name":"tokenKey","type":"text"},{"name":"email","type":"email"},{"name":"emailVisibility","type":"bool"},{"name":"verified","type":"bool"},{"name":"name","type":"text"},{"name":"avatar","type":"file","maxSelect":1},{"name":"created","type":"autodate"},{"name":"updated","type":"autodate"}]'),
	('pbc_1125843985', 0, 'base', 'posts', NULL, '[{"name":"id","type":"text"},{"name":"name","type":"text"},{"name":"type","type":"text"},{"name":"score","type":"number"},{"name":"live","type":"bool"},{"name":"due","type":"date"},{"name":"extra","type":"json"},{"name":"place","type":"geoPoint"},{"name":"tags","type":"select","maxSelect":3},{"name":"pictures","type":"file","maxSelect":5},{"name":"author","type":"relation","collectionId":"_pb_users_auth_","maxSelect":1},{"name":"related","type":"relation","collectionId":"pbc_1125843985","maxSelect":9},{"name":"created","type":"autodate"},{"name":"updated","type":"autodate"}]');

-- The password is pw4lee-long.
INSERT INTO users VALUES ('', '2024-02-03 10:00:00.123Z', 'lee@example.org', 0, 'leeleeleeleelee', 'Lee', '$2a$10$YllbNAPTwBtBwukGAWh2du3W7hwTb0x0A3cGcqAu/9lMmsXvfnDHq', 'not to be seen', '2024-02-04 10:00:00.000Z', 1);
INSERT INTO posts VALUES
	('leeleeleeleelee', '2024-02-03 11:00:00.000Z', '2024-03-01 00:00:00.000Z', '{"deep":[1,2]}', 'postpostpost001', 1, '["one_bfnfs21pyy.txt"]', '{"lon":10.75,"lat":59.91}', 1.5, '["a","c"]', 'Hello', 'note', '2024-02-03 11:00:00.000Z', '[]'),
	('', '2024-02-03 11:00:01.000Z', '', NULL, 'postpostpost002', 0, '["gone.txt"]', '{"lon":0,"lat":0}', 0, '[]', 'hello', '', '2024-02-03 11:00:01.000Z', '["postpostpost001"]');
INSERT INTO events VALUES ('eventevent00001', 'party', 'leeleeleeleelee');
INSERT INTO _externalAuths (id, provider) VALUES ('authauthauth001', 'google');
INSERT INTO _superusers (id, email) VALUES ('superuser000001', 'dana@example.org');
